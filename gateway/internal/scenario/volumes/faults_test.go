package volumes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// archiveLastUpload picks the newest log object. archive makes it unreadable, and reads counts attempts.
func archiveLastUpload(l *SimLink) (archive func(), reads *atomic.Int32) {
	var last string
	for key := range l.Target.Objects() {
		if strings.Contains(key, "/log/") {
			last = max(last, key)
		}
	}
	reads = new(atomic.Int32)
	return func() {
		l.Intercept(func(op objectstore.Op, key string) error {
			if key != last || op == objectstore.OpHead {
				return nil
			}
			reads.Add(1)
			return objectstore.ErrArchived
		})
	}, reads
}

func TestBucketFaultsOutlastTheirNode(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, c := range []struct {
		id           string
		nodes, level int
	}{{"collection_failing", 1, 0}, {"collection_failing", 1, 4}, {"collection_failing", 3, 0}, {"bucket_unsafe", 1, 0}, {"bucket_unsafe", 3, 0}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			if c.nodes > 1 {
				testtier.System.Only(t)
			}
			RunWorld(t, 1, func(w *SimWorld) {
				t, ctx, b := w.T, w.T.Context(), w.NewBucket("a")
				site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: c.nodes, Level: c.level, Configure: func(c *config.Config) { c.Scrub.Disabled = true }})
				d, link := WorldDisk(site.Nodes[0], api.CreateVolume{}), site.Link(b)
				for _, content := range []byte("ab") {
					d.MustFill(content)
					NoError(t, ErrorOf(site.Client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
				}
				collect := func() error {
					return ErrorOf(site.Client().CollectVolume(ctx, "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true}))
				}
				archive, reads := archiveLastUpload(link)
				if c.id == "bucket_unsafe" {
					NoError(t, collect()) // after its checkpoint, opening the volume does not read the object
					archive()
					_, _ = site.Client().VerifyVolume(ctx, "v")
				} else {
					link.Intercept(func(op objectstore.Op, key string) error {
						return Either(op == objectstore.OpDelete && strings.HasPrefix(key, "volumes/"), objectstore.ErrDenied, nil)
					})
					_ = collect()
				}
				ProblemStays(t, site.Nodes[0].Gateway(), c.id, 20*time.Second)
				v, err := site.Client().Volume(ctx, "v")
				NoError(t, err)
				for _, n := range site.Nodes {
					if c.nodes == 1 || n.Gateway().Parts.Catalog.State().Node.String() == v.Owner {
						n.Crash()
					}
				}
				time.Sleep(15 * time.Second)
				NoError(t, site.Start())
				time.Sleep(10 * time.Second)
				n := site.Nodes[0].Gateway()
				reads.Store(0)
				if ProblemStays(t, n, c.id, Either(c.nodes == 1, 11*time.Minute, 30*time.Second)); reads.Load() > 15 {
					t.Errorf("%d reads of the archived object", reads.Load())
				}
				if link.Heal(); c.nodes > 1 && c.id == "collection_failing" { // its grace period is costly to simulate
					NoError(t, collect())
				}
				ProblemBecomes(t, n, c.id, false)
			})
		})
	}
}

func TestArchivedMirrorIsAProblemUntilVerified(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s, links := CheckedSite(t)
		archive, _ := archiveLastUpload(links[1].SimLink)
		s.WriteMirrored('b')
		verify := func() error { return ErrorOf(s.WaitMirror(t.Context(), "far", api.WaitMirror{Verify: true})) }
		archive()
		_ = verify()
		s.OutlastsRestart("mirror_behind:far", time.Minute, func() {
			links[1].Heal()
			ProblemStays(t, s.Node, "mirror_behind:far", time.Minute)
			NoError(t, verify())
		})
	})
}

func TestSilentActiveSiteOutlastsRestart(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		active, standby := SimPair(t, 1)
		NoError(t, active.Machine.Stop())
		standby.OutlastsRestart("standby_behind", 4*time.Minute, active.Restart)
	})
}

func TestUnwritableChartsAreAProblem(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s := NewSimSite(t, objectstore.NewMem())
		dir := filepath.Join(s.Parts.Cfg.DataDir, "charts")
		NoError(t, os.RemoveAll(dir))
		NoError(t, os.WriteFile(dir, nil, 0o600))
		s.OutlastsRestart("node_impaired:charts_failing", 3*time.Minute, func() { NoError(t, os.Remove(dir)) })
	})
}

func TestUnopenedSnapshotIsAProblem(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), NewSimSite(t, objectstore.NewMem())
		CreateVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN})
		s.Write("v", 'a')
		NoError(t, ErrorOf(s.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		NoError(t, ErrorOf(s.MapLUN(ctx, IQN, api.MapLUN{Volume: "v@s", ReadOnly: true})))
		s.Link.Intercept(func(op objectstore.Op, key string) error {
			return Either(op == objectstore.OpGet && strings.HasPrefix(key, "volumes/"), objectstore.ErrArchived, nil)
		})
		s.Restart()
		s.OutlastsRestart("volume_not_served:snapshot", 20*time.Second, s.Link.Heal)
	})
}

func TestRestorableMetric(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		const name = "isergate_volume_last_restorable_timestamp_seconds"
		s, _ := CheckedSite(t)
		scrape := func() string {
			w := httptest.NewRecorder()
			s.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			return w.Body.String()
		}
		if strings.Contains(scrape(), name) {
			t.Error("a series precedes the first proof")
		}
		checks := s.WantRecovery(api.RecoveryProved, api.RecoveryProved)
		time.Sleep(5 * time.Second)
		s.Restart()
		for _, c := range checks {
			if want := fmt.Sprintf("%s{mirror=%q,volume=\"v\"} %g\n", name, c.Mirror, float64(c.Proved.Unix())); !strings.Contains(scrape(), want) {
				t.Errorf("no %s", want)
			}
		}
	})
}
