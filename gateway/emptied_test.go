package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// An emptied bucket accepts uploads, and nothing reads the lost objects. A minute later the site must
// not pass for healthy unless the bucket can be restored from.
func TestEmptiedBucketIsNoticed(t *testing.T) {
	for name, mirrored := range map[string]bool{"alone": false, "mirrored": true} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T) {
				ctx, bucket := t.Context(), objectstore.NewMem()
				site, names := newSimSite(t, bucket), []string{"busy", "idle"}
				for _, name := range names {
					createVolume(t, site.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
					noError(t, errorOf(site.ChangeVolume(ctx, name, api.ChangeVolume{HistorySeconds: new(3600.0)})))
					site.write(name, 'a')
					noError(t, errorOf(site.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
				}
				createVolume(t, site.Node, api.CreateVolume{Name: "rewritten", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
				site.write("rewritten", 'a')
				if mirrored {
					noError(t, errorOf(site.AddMirror(ctx, api.AddMirror{Name: "far", URL: newSimSite(t, objectstore.NewMem()).link.url})))
				}
				time.Sleep(time.Minute)
				site.node.cfg.Scrub.Disabled = false
				site.restart() // drops what is cached in memory
				time.Sleep(time.Minute)
				objects, err := bucket.List(ctx, "", "", 1000)
				noError(t, err)
				for _, o := range objects {
					noError(t, bucket.Delete(ctx, o.Key))
				}
				site.write("busy", 'b')
				site.write("rewritten", 'c')
				time.Sleep(70 * time.Second)
				if mirrored { // the loss may be found late in that time, and an extra pass follows its repair
					time.Sleep(time.Minute)
				}

				p, other := problemOf(t, site.Node, api.ProblemBucketDamaged), newSimSite(t, bucket)
				restore := func(name string, content byte) {
					noError(t, errorOf(other.RestoreVolume(ctx, api.RestoreVolume{From: other.link.url, Volume: name})))
					other.holds(name, content)
				}
				if (p == nil) != mirrored || p != nil && !slices.Equal(p.Volumes, names) {
					t.Fatalf("the problem is %+v", p)
				}
				if mirrored {
					noError(t, errorOf(site.WaitMirror(ctx, "far", api.WaitMirror{Verify: true, TimeoutSeconds: 60})))
					for name, content := range map[string]byte{"busy": 'b', "idle": 'a'} {
						restore(name, content)
						noError(t, errorOf(other.RollbackVolume(ctx, name, api.RollbackVolume{Snapshot: "s"})))
						other.holds(name, 'a')
					}
				}
				restore("rewritten", 'c')
			})
		})
	}
}
