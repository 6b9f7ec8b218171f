package gateway

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

// Unwrap lets a gateway reach the locks of a simulated bucket.
func (s simStore) Unwrap() objectstore.Bucket { return s.bucket.store }

// Outside the long tier, the site runs only for some minutes of each half day.
func TestOldDataStaysLocked(t *testing.T) {
	const period = 24 * time.Hour
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		first, far := w.newBucket("first"), w.newBucket("far")
		stores := []*buckettest.Locked{buckettest.NewLocked(1), buckettest.NewLocked(1)}
		first.store, far.store = stores[0], stores[1]
		o := sharedKey
		o.bucket, o.configure = first, func(c *config.Config) { c.Bucket.ExtendLocks = true }
		p := &sitePair{simWorld: w, bucket: first, a: w.newSite("a", o)}
		p.disk = worldDisk(p.a.nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: true})
		p.store('a')
		noError(t, errorOf(p.a.client().CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "old"})))
		noError(t, errorOf(p.a.client().CollectVolume(ctx, "v", api.CollectVolume{Wait: true})))
		p.furnish(far)
		noError(t, p.a.client().DeleteSchedule(ctx, "auto")) // its snapshots would renew the checkpoints
		p.disk.session.close()
		pass := func(d time.Duration) {
			if !testtier.Long.On() {
				noError(t, p.a.stop())
			}
			time.Sleep(d)
			noError(t, p.a.start())
			time.Sleep(time.Minute)
		}
		for range 5 {
			pass(period / 2)
			for _, s := range stores {
				if key, until := s.FirstEnd(); time.Until(until) < period/2 {
					t.Fatalf("after %v, the lock of %s has %v left", time.Since(w.began), key, time.Until(until))
				}
			}
		}
		old := []string{"/log/", "/snapshot/", "/checkpoint/", "/keys/"}
		if testtier.Long.On() { // a start replaces the record
			old = append(old, "site/record/")
		}
		for _, s := range stores {
			all, err := s.List(ctx, "", "", objectstore.MaxListPage)
			noError(t, err)
			for _, part := range old {
				if !slices.ContainsFunc(all, func(o objectstore.Info) bool { return strings.Contains(o.Key, part) && time.Since(o.Modified) > period }) {
					t.Errorf("no key with %s has outlived its first lock", part)
				}
			}
		}
		h, err := p.a.client().Health(ctx)
		if err != nil || len(h.Reach) != 2 || h.Reach[0].Mirror != "far" || h.Reach[1].ReachDays != 1 || time.Until(h.Reach[0].LockedUntil) < period/2 {
			t.Errorf("%+v, %v", h.Reach, err)
		}
		p.wantProblem(p.a, api.ProblemNodeImpaired, false)

		stores[1].Fail(objectstore.ErrDenied, nil)
		pass(period / 4)
		found := problemOf(t, p.a.nodes[0].gateway(), api.ProblemNodeImpaired)
		if found == nil || found.Bucket != far.url || found.Severity != api.SeverityWarning || !strings.Contains(found.Detail, "s3:GetObjectRetention") {
			t.Errorf("without the permission: %+v", found)
		}
	})
}

func TestCopyKeepsTheNewerSiteRecord(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx := t.Context()
		older, err := standby.ReadSealed(ctx, p.bucket.raw())
		noError(t, err)
		p.token(p.a, "later")
		time.Sleep(recordDelay)
		newer, err := standby.ReadSealed(ctx, p.bucket.raw())
		noError(t, err)
		to := objectstore.NewMem()
		for i, c := range []struct {
			records        standby.SealedRecords
			copied, tokens int
		}{{older, 1, 0}, {older, 0, 0}, {newer, 1, 1}, {older, 0, 1}} {
			copied, err := c.records.CopyTo(ctx, to)
			if tokens := p.drillBucket(to).Tokens; err != nil || copied != c.copied || tokens != c.tokens {
				t.Errorf("step %d: copied %d, with %d tokens: %v", i, copied, tokens, err)
			}
		}
	})
}
