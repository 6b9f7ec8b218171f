package sites

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

// Outside the long tier, the site runs only for some minutes of each half day.
func TestOldDataStaysLocked(t *testing.T) {
	const period = 24 * time.Hour
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		first, far := w.NewBucket("first"), w.NewBucket("far")
		stores := []*buckettest.Locked{buckettest.NewLocked(1), buckettest.NewLocked(1)}
		first.Store, far.Store = stores[0], stores[1]
		o := SharedKey
		o.Bucket, o.Configure = first, func(c *config.Config) { c.Bucket.ExtendLocks = true }
		p := &SitePair{SimWorld: w, Bucket: first, A: w.NewSite("a", o)}
		p.Disk = WorldDisk(p.A.Nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: true})
		p.Store('a')
		NoError(t, ErrorOf(p.A.Client().CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "old"})))
		NoError(t, ErrorOf(p.A.Client().CollectVolume(ctx, "v", api.CollectVolume{Wait: true})))
		p.Furnish(far)
		NoError(t, p.A.Client().DeleteSchedule(ctx, "auto")) // its snapshots would renew the checkpoints
		p.Disk.Session.Close()
		pass := func(d time.Duration) {
			if !testtier.Long.On() {
				NoError(t, p.A.Stop())
			}
			time.Sleep(d)
			NoError(t, p.A.Start())
			time.Sleep(time.Minute)
		}
		for range 5 {
			pass(period / 2)
			for _, s := range stores {
				if key, until := s.FirstEnd(); time.Until(until) < period/2 {
					t.Fatalf("after %v, the lock of %s has %v left", time.Since(w.Began), key, time.Until(until))
				}
			}
		}
		old := []string{"/log/", "/snapshot/", "/checkpoint/", "/keys/"}
		if testtier.Long.On() { // a start replaces the record
			old = append(old, "site/record/")
		}
		for _, s := range stores {
			all, err := s.List(ctx, "", "", objectstore.MaxListPage)
			NoError(t, err)
			for _, part := range old {
				if !slices.ContainsFunc(all, func(o objectstore.Info) bool { return strings.Contains(o.Key, part) && time.Since(o.Modified) > period }) {
					t.Errorf("no key with %s has outlived its first lock", part)
				}
			}
		}
		h, err := p.A.Client().Health(ctx)
		if err != nil || len(h.Reach) != 2 || h.Reach[0].Mirror != "far" || h.Reach[1].ReachDays != 1 || time.Until(h.Reach[0].LockedUntil) < period/2 {
			t.Errorf("%+v, %v", h.Reach, err)
		}
		p.WantProblem(p.A, api.ProblemNodeImpaired, false)

		stores[1].Fail(objectstore.ErrDenied, nil)
		pass(period / 4)
		found := ProblemOf(t, p.A.Nodes[0].Gateway(), api.ProblemNodeImpaired)
		if found == nil || found.Bucket != far.URL || found.Severity != api.SeverityWarning || !strings.Contains(found.Detail, "s3:GetObjectRetention") {
			t.Errorf("without the permission: %+v", found)
		}
	})
}

func TestCopyKeepsTheNewerSiteRecord(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx := t.Context()
		older, err := standby.ReadSealed(ctx, p.Bucket.Raw())
		NoError(t, err)
		p.Token(p.A, "later")
		time.Sleep(RecordDelay)
		newer, err := standby.ReadSealed(ctx, p.Bucket.Raw())
		NoError(t, err)
		to := objectstore.NewMem()
		for i, c := range []struct {
			records        standby.SealedRecords
			copied, tokens int
		}{{older, 1, 0}, {older, 0, 0}, {newer, 1, 1}, {older, 0, 1}} {
			copied, err := c.records.CopyTo(ctx, to)
			if tokens := p.DrillBucket(to).Tokens; err != nil || copied != c.copied || tokens != c.tokens {
				t.Errorf("step %d: copied %d, with %d tokens: %v", i, copied, tokens, err)
			}
		}
	})
}
