package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// hasProblem takes the start of an ID.
func hasProblem(t *testing.T, n *Node, id string) bool {
	h, err := n.Health(t.Context())
	noError(t, err)
	return slices.ContainsFunc(h.Problems, func(p api.Problem) bool { return strings.HasPrefix(p.ID, id) })
}

// problemBecomes waits in simulated time.
func problemBecomes(t *testing.T, n *Node, id string, open bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Minute); hasProblem(t, n, id) != open; time.Sleep(5 * time.Second) {
		if time.Now().After(end) {
			t.Fatalf("%s: open is still %t", id, !open)
		}
	}
}

func problemStays(t *testing.T, n *Node, id string, d time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; {
		if time.Sleep(5 * time.Second); !hasProblem(t, n, id) {
			t.Fatalf("%s closed after %v", id, time.Since(began))
		}
	}
}

// outlastsRestart expects a problem to open, to stay for d after a restart, and to close after cure.
func (s *simSite) outlastsRestart(id string, d time.Duration, cure func()) {
	s.t.Helper()
	problemBecomes(s.t, s.Node, id, true)
	problemStays(s.t, s.Node, id, 20*time.Second)
	s.restart()
	problemStays(s.t, s.Node, id, d)
	cure()
	problemBecomes(s.t, s.Node, id, false)
}

// archiveLastUpload picks the newest log object. archive makes it unreadable, and reads counts attempts.
func archiveLastUpload(l *simLink) (archive func(), reads *atomic.Int32) {
	var last string
	for key := range l.bucket.objects() {
		if strings.Contains(key, "/log/") {
			last = max(last, key)
		}
	}
	reads = new(atomic.Int32)
	return func() {
		l.intercept(func(op objectstore.Op, key string) error {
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
			runWorld(t, 1, func(w *simWorld) {
				t, ctx, b := w.t, w.t.Context(), w.newBucket("a")
				site := w.newSite("a", siteOptions{bucket: b, nodes: c.nodes, level: c.level, configure: func(c *config.Config) { c.Scrub.Disabled = true }})
				d, link := worldDisk(site.nodes[0], api.CreateVolume{}), site.link(b)
				for _, content := range []byte("ab") {
					d.mustFill(content)
					noError(t, errorOf(site.client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
				}
				collect := func() error {
					return errorOf(site.client().CollectVolume(ctx, "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true}))
				}
				archive, reads := archiveLastUpload(link)
				if c.id == "bucket_unsafe" {
					noError(t, collect()) // after its checkpoint, opening the volume does not read the object
					archive()
					_, _ = site.client().VerifyVolume(ctx, "v")
				} else {
					link.intercept(func(op objectstore.Op, key string) error {
						return either(op == objectstore.OpDelete && strings.HasPrefix(key, "volumes/"), objectstore.ErrDenied, nil)
					})
					_ = collect()
				}
				problemStays(t, site.nodes[0].gateway(), c.id, 20*time.Second)
				v, err := site.client().Volume(ctx, "v")
				noError(t, err)
				for _, n := range site.nodes {
					if c.nodes == 1 || n.gateway().catalog.State().Node.String() == v.Owner {
						n.crash()
					}
				}
				time.Sleep(15 * time.Second)
				noError(t, site.start())
				time.Sleep(10 * time.Second)
				n := site.nodes[0].gateway()
				reads.Store(0)
				if problemStays(t, n, c.id, either(c.nodes == 1, 11*time.Minute, 30*time.Second)); reads.Load() > 15 {
					t.Errorf("%d reads of the archived object", reads.Load())
				}
				if link.heal(); c.nodes > 1 && c.id == "collection_failing" { // its grace period is costly to simulate
					noError(t, collect())
				}
				problemBecomes(t, n, c.id, false)
			})
		})
	}
}

func TestArchivedMirrorIsAProblemUntilVerified(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s, links := checkedSite(t)
		archive, _ := archiveLastUpload(links[1].simLink)
		s.writeMirrored('b')
		verify := func() error { return errorOf(s.WaitMirror(t.Context(), "far", api.WaitMirror{Verify: true})) }
		archive()
		_ = verify()
		s.outlastsRestart("mirror_behind:far", time.Minute, func() {
			links[1].heal()
			problemStays(t, s.Node, "mirror_behind:far", time.Minute)
			noError(t, verify())
		})
	})
}

func TestSilentActiveSiteOutlastsRestart(t *testing.T) {
	simulated(t, func(t *testing.T) {
		active, standby := simPair(t, 1)
		noError(t, active.node.stop())
		standby.outlastsRestart("standby_behind", 4*time.Minute, active.restart)
	})
}

func TestUnwritableChartsAreAProblem(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s := newSimSite(t, objectstore.NewMem())
		dir := filepath.Join(s.cfg.DataDir, "charts")
		noError(t, os.RemoveAll(dir))
		noError(t, os.WriteFile(dir, nil, 0o600))
		s.outlastsRestart("node_impaired:charts_failing", 3*time.Minute, func() { noError(t, os.Remove(dir)) })
	})
}

func TestUnopenedSnapshotIsAProblem(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), newSimSite(t, objectstore.NewMem())
		createVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Target: iqn})
		s.write("v", 'a')
		noError(t, errorOf(s.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		noError(t, errorOf(s.MapLUN(ctx, iqn, api.MapLUN{Volume: "v@s", ReadOnly: true})))
		s.link.intercept(func(op objectstore.Op, key string) error {
			return either(op == objectstore.OpGet && strings.HasPrefix(key, "volumes/"), objectstore.ErrArchived, nil)
		})
		s.restart()
		s.outlastsRestart("volume_not_served:snapshot", 20*time.Second, s.link.heal)
	})
}

func TestRestorableMetric(t *testing.T) {
	simulated(t, func(t *testing.T) {
		const name = "isergate_volume_last_restorable_timestamp_seconds"
		s, _ := checkedSite(t)
		scrape := func() string {
			w := httptest.NewRecorder()
			s.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			return w.Body.String()
		}
		if strings.Contains(scrape(), name) {
			t.Error("a series precedes the first proof")
		}
		checks := s.wantRecovery(api.RecoveryProved, api.RecoveryProved)
		time.Sleep(5 * time.Second)
		s.restart()
		for _, c := range checks {
			if want := fmt.Sprintf("%s{mirror=%q,volume=\"v\"} %g\n", name, c.Mirror, float64(c.Proved.Unix())); !strings.Contains(scrape(), want) {
				t.Errorf("no %s", want)
			}
		}
	})
}
