package sites

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// An emptied bucket accepts uploads, and nothing reads the lost objects. A minute later the site must
// not pass for healthy unless the bucket can be restored from.
func TestEmptiedBucketIsNoticed(t *testing.T) {
	for name, mirrored := range map[string]bool{"alone": false, "mirrored": true} {
		t.Run(name, func(t *testing.T) {
			Simulated(t, func(t *testing.T) {
				ctx, bucket := t.Context(), objectstore.NewMem()
				site, names := NewSimSite(t, bucket), []string{"busy", "idle"}
				for _, name := range names {
					CreateVolume(t, site.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
					NoError(t, ErrorOf(site.ChangeVolume(ctx, name, api.ChangeVolume{HistorySeconds: new(3600.0)})))
					site.Write(name, 'a')
					NoError(t, ErrorOf(site.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "s"})))
				}
				CreateVolume(t, site.Node, api.CreateVolume{Name: "rewritten", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
				site.Write("rewritten", 'a')
				if mirrored {
					NoError(t, ErrorOf(site.AddMirror(ctx, api.AddMirror{Name: "far", URL: NewSimSite(t, objectstore.NewMem()).Link.URL()})))
				}
				time.Sleep(time.Minute)
				site.Machine.Cfg.Scrub.Disabled = false
				site.Restart() // drops what is cached in memory
				time.Sleep(time.Minute)
				objects, err := bucket.List(ctx, "", "", 1000)
				NoError(t, err)
				for _, o := range objects {
					NoError(t, bucket.Delete(ctx, o.Key))
				}
				site.Write("busy", 'b')
				site.Write("rewritten", 'c')
				time.Sleep(70 * time.Second)
				if mirrored { // the loss may be found late in that time, and an extra pass follows its repair
					time.Sleep(time.Minute)
				}

				p, other := ProblemOf(t, site.Node, api.ProblemBucketDamaged), NewSimSite(t, bucket)
				restore := func(name string, content byte) {
					NoError(t, ErrorOf(other.RestoreVolume(ctx, api.RestoreVolume{From: other.Link.URL(), Volume: name})))
					other.Holds(name, content)
				}
				if (p == nil) != mirrored || p != nil && !slices.Equal(p.Volumes, names) {
					t.Fatalf("the problem is %+v", p)
				}
				if mirrored {
					NoError(t, ErrorOf(site.WaitMirror(ctx, "far", api.WaitMirror{Verify: true, TimeoutSeconds: 60})))
					for name, content := range map[string]byte{"busy": 'b', "idle": 'a'} {
						restore(name, content)
						NoError(t, ErrorOf(other.RollbackVolume(ctx, name, api.RollbackVolume{Snapshot: "s"})))
						other.Holds(name, 'a')
					}
				}
				restore("rewritten", 'c')
			})
		})
	}
}
