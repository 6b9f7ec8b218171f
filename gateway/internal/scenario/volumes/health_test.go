package volumes

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// An outage of a bucket under a node that only reads: metric, status, one event and one line at its begin and
// at its end; the contract, which is about writes, is met all the time.
func TestBucketOutageIsAnnounced(t *testing.T) { InSimulatedTime(t, testBucketOutageIsAnnounced) }

func testBucketOutageIsAnnounced(t *testing.T) {
	cfg := NodeConfig(t)
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	var log SyncBuffer
	n, err := TryNode(t, cfg, &log)
	if err != nil {
		t.Fatal(err)
	}
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	synctest.Wait() // a request of the volume's start must not end during or after the outage
	bucket, err := n.Parts.Buckets.Open(t.Context(), cfg.Bucket.URL)
	if err != nil {
		t.Fatal(err)
	}
	check := func(down bool, unreachable, reachable int) {
		t.Helper()
		s, err := n.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		v, err := n.Volume(t.Context(), "v")
		if err != nil {
			t.Fatal(err)
		}
		if (s.Bucket.Since != nil) != down || (s.Bucket.Error != "") != down || (len(s.BucketUnreachable) == 1) != down ||
			(v.BucketDownSince != nil) != down || v.State != "available" || !v.ContractMet {
			t.Errorf("status %+v\nvolume %+v", s, v)
		}
		seen := map[string]int{}
		for _, e := range s.Events {
			if strings.HasPrefix(e.Type, "bucket_") {
				seen[e.Type]++
				if e.Volume != "v" || !strings.Contains(e.Text, dir) || !strings.Contains(e.Text, "volumes: v") {
					t.Errorf("event %+v", e)
				}
			}
		}
		if seen["bucket_unreachable"] != unreachable || seen["bucket_reachable"] != reachable {
			t.Errorf("events %v, want %d and %d", seen, unreachable, reachable)
		}
		if lines := strings.Count(log.String(), `"level":"WARN","msg":"gateway event","type":"bucket_unreachable"`); lines != unreachable {
			t.Errorf("%d lines about the outage, want %d", lines, unreachable)
		}
	}
	later := time.Now().Add(time.Hour)
	n.Parts.Buckets.AnnounceOutages(later)
	check(false, 0, 0)

	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	if _, err := bucket.Get(t.Context(), "x", 1); err == nil {
		t.Fatal("a bucket that is gone answers")
	}
	n.Parts.Buckets.AnnounceOutages(later)
	n.Parts.Buckets.AnnounceOutages(later.Add(time.Minute))
	check(true, 1, 0)

	n.Parts.Buckets.ProbeTroubled(t.Context(), later) // it is still away
	n.Parts.Buckets.AnnounceOutages(later.Add(2 * time.Minute))
	check(true, 1, 0)

	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	n.Parts.Buckets.ProbeTroubled(t.Context(), later)
	n.Parts.Buckets.AnnounceOutages(later.Add(3 * time.Minute))
	n.Parts.Buckets.AnnounceOutages(later.Add(4 * time.Minute))
	n.Parts.Buckets.AnnounceOutages(later.Add(5 * time.Minute))
	check(false, 1, 1)
}
