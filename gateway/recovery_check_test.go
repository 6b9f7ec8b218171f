package gateway

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// checkedSite returns a site with the encrypted volume v, and the links to its bucket and its mirror.
func checkedSite(t *testing.T) (*simSite, [2]*siteLink) {
	site, mirror := newSimSite(t, objectstore.NewMem()), linkTo(t, objectstore.NewMem())
	createVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
	noError(t, errorOf(site.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: mirror.url, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(0.0)}})))
	site.writeMirrored('a')
	return site, [2]*siteLink{site.link, mirror}
}

func (s *simSite) writeMirrored(b byte) {
	s.write("v", b)
	noError(s.t, errorOf(s.WaitMirror(s.t.Context(), "far", api.WaitMirror{})))
}

func (s *simSite) wantRecovery(want ...string) []api.RecoveryCheck {
	s.t.Helper()
	got, err := s.CheckRecovery(s.t.Context(), "v")
	if err != nil || !slices.EqualFunc(got.Checks, want, func(c api.RecoveryCheck, result string) bool { return c.Result == result }) {
		s.t.Fatalf("checks %+v, error %v; want %v", got.Checks, err, want)
	}
	return got.Checks
}

func TestRecoveryCheckFindsLosses(t *testing.T) {
	for name, harm := range map[string]func(l *siteLink, old simBackup){
		"rolled back": func(l *siteLink, old simBackup) { l.bucket.rollBack(old) },
		"emptied":     func(l *siteLink, _ simBackup) { l.bucket.rollBack(nil) },
		"deleted": func(l *siteLink, _ simBackup) {
			l.intercept(func(objectstore.Op, string) error { return objectstore.ErrNoBucket })
		},
		"archived": func(l *siteLink, _ simBackup) {
			l.intercept(func(op objectstore.Op, key string) error {
				return either(op != objectstore.OpList && op != objectstore.OpHead && strings.Contains(key, "/log/"), objectstore.ErrArchived, nil)
			})
		},
		"without the wrapped key": func(l *siteLink, _ simBackup) {
			now := l.bucket.backup()
			maps.DeleteFunc(now, func(key string, _ []byte) bool { return strings.Contains(key, "/key") })
			l.bucket.rollBack(now)
		},
		"without the end of an import": func(l *siteLink, old simBackup) {
			id := volumelog.ParseKey(slices.Max(slices.Collect(maps.Keys(old)))).Volume
			_ = volumelog.PutDisk(context.Background(), l.bucket.raw(), id, volumelog.Disk{Incomplete: true}) // or the check passes
		},
		"with corrupt data": func(l *siteLink, old simBackup) {
			now := l.bucket.backup()
			for key, body := range now {
				if old[key] == nil && strings.Contains(key, "/log/") && len(body) > volumelog.HeaderBlock {
					body[len(body)-1]++
				}
			}
			l.bucket.rollBack(nil)
			l.bucket.rollBack(now)
		},
	} {
		for i, source := range []string{"bucket", "mirror"} {
			t.Run(source+" "+name, func(t *testing.T) {
				simulated(t, func(t *testing.T) {
					site, links := checkedSite(t)
					link, want := links[i], []string{api.RecoveryProved, api.RecoveryProved}
					old := link.bucket.backup()
					site.writeMirrored('b')
					proved, whole := site.wantRecovery(want...)[i].Proved, link.bucket.backup()
					link.beforePut(func(string) error { return objectstore.ErrTransient }) // no repair
					harm(link, old)
					want[i] = api.RecoveryFailed
					site.wantRecovery(want...)

					link.heal()
					link.cut("")
					want[i] = api.RecoveryInconclusive
					site.wantRecovery(want...)
					v, err := site.Volume(t.Context(), "v")
					if noError(t, err); problemOf(t, site.Node, api.ProblemRecoveryFailed) == nil || !v.Recovery[i].Proved.Equal(proved) {
						t.Errorf("the failure or the last proof is forgotten: %+v", v.Recovery)
					}

					link.bucket.rollBack(nil)
					link.bucket.rollBack(whole)
					link.heal()
					site.writeMirrored('c')
					if site.wantRecovery(api.RecoveryProved, api.RecoveryProved); problemOf(t, site.Node, api.ProblemRecoveryFailed) != nil {
						t.Error("the problem has outlasted its cause")
					}
				})
			})
		}
	}
}

func TestRecoveryCheckNamesWritesAwaitingUpload(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, _ := checkedSite(t)
		time.Sleep(recordDelay)
		site.link.beforePut(func(string) error { return objectstore.ErrTransient })
		for _, pending := range []bool{false, true} {
			for _, c := range site.wantRecovery(api.RecoveryProved, api.RecoveryProved) {
				if strings.Contains(c.Detail, "awaiting upload") != pending {
					t.Errorf("pending writes: %v, but %+v", pending, c)
				}
			}
			site.write("v", 'b')
		}
		site.link.heal()
	})
}

func TestRecoveryCheckNeedsTheMasterKey(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, _ := checkedSite(t)
		site.wantRecovery(api.RecoveryProved, api.RecoveryProved)
		site.node.site.setKeys(strings.Repeat("2", 64))
		site.keys.Set(volumelog.MasterKey{2})
		site.holds("v", 'a') // the data key is still in memory
		site.wantRecovery(api.RecoveryFailed, api.RecoveryFailed)
		site.restart()
		time.Sleep(10 * time.Second)
		site.wantRecovery(api.RecoveryFailed, api.RecoveryFailed)
	})
}

func TestRecoveryCheckOnlyReads(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, links := checkedSite(t)
		time.Sleep(10 * time.Second)
		for _, l := range links {
			l.intercept(func(op objectstore.Op, key string) error {
				if (op == objectstore.OpPut || op == objectstore.OpDelete) && !strings.Contains(key, "mirror-alive/") {
					t.Errorf("%v %s", op, key)
				}
				return nil
			})
			defer l.heal()
		}
		for _, c := range site.wantRecovery(api.RecoveryProved, api.RecoveryProved) {
			if c.Sampled == 0 || c.Compared != c.Sampled || c.Requests > 30 {
				t.Errorf("%+v", c)
			}
		}
	})
}

// Two restores from copies of a bucket reach the same LSN with valid objects and different data.
func TestRecoveryCheckComparesData(t *testing.T) {
	simulated(t, func(t *testing.T) {
		origin, _ := checkedSite(t)
		var twins [2]*simSite
		for i := range twins {
			twins[i] = newSimSite(t, objectstore.NewMem())
			twins[i].link.bucket.rollBack(origin.link.bucket.backup())
			noError(t, errorOf(twins[i].RestoreVolume(t.Context(), api.RestoreVolume{From: twins[i].link.url, Volume: "v", Force: true})))
			twins[i].write("v", byte('x'+i))
			noError(t, twins[i].Drain(t.Context()))
		}
		v := twins[1].named("v").Engine()
		_, err := twins[0].named("v").Engine().TryRestore(t.Context(), twins[1].link, v.Uploaded().Receipt(v.ID()))
		if !errors.Is(err, cache.ErrNotRestorable) || !strings.Contains(err.Error(), "differs from the site's") {
			t.Error(err)
		}
	})
}

func TestRecoveryCheckOfABusyVolume(t *testing.T) {
	simulated(t, func(t *testing.T) {
		site, links := checkedSite(t)
		site.node.cfg.GC.Grace = time.Nanosecond
		site.restart()
		site.writeMirrored('b')
		ctx, random := t.Context(), rand.New(rand.NewPCG(1, 1))
		var done atomic.Bool
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			defer done.Store(true)
			for i := range 600 {
				writeBlocks(t, site.named("v").Medium(), random.Uint64N(250), bytes.Repeat([]byte{byte(i)}, 4096*(1+i%4)))
				switch time.Sleep(40 * time.Millisecond); i % 100 {
				case 20, 70:
					writer.Go(func() { noError(t, errorOf(site.CollectVolume(ctx, "v", api.CollectVolume{}))) })
				case 40:
					links[1].beforePut(func(string) error { return objectstore.ErrTransient })
				case 90:
					links[1].heal()
				}
			}
		})
		var compared [2]int
		for !done.Load() {
			got, err := site.CheckRecovery(ctx, "v")
			noError(t, err)
			for i, c := range got.Checks {
				if compared[i] += c.Compared; c.Result == api.RecoveryFailed {
					t.Errorf("%+v", c)
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
		if min(compared[0], compared[1]) == 0 {
			t.Error("nothing was compared")
		}
	})
}

func TestAutomaticRecoveryCheckOutlastsItsNode(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, nodes := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx := w.t, w.t.Context()
			site := w.newSite("a", siteOptions{bucket: w.newBucket("a"), nodes: nodes, configure: func(c *config.Config) { c.Scrub.RecoveryInterval = 10 * time.Second }})
			noError(t, errorOf(site.client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})))
			noError(t, errorOf(site.client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			show := func() (v api.Volume) {
				noError(t, retrySimulated(func() (err error) {
					v, err = site.client().Volume(ctx, "v")
					return err
				}))
				return v
			}
			time.Sleep(22 * time.Second)
			v := show()
			if v.Recovery[0].Result != api.RecoveryProved {
				t.Fatalf("no automatic check: %+v", v.Recovery)
			}
			site.link(site.options.bucket).cut("") // no further proof
			for _, n := range site.nodes {
				if nodes > 1 && n.gateway().catalog.State().Node.String() == v.Owner {
					n.crash()
					time.Sleep(15 * time.Second)
				}
			}
			afterFailover := show().Recovery[0].Proved
			site.crash()
			noError(t, site.start())
			time.Sleep(10 * time.Second)
			if afterRestart := show().Recovery[0].Proved; afterFailover.Before(v.Recovery[0].Proved) || !afterRestart.Equal(afterFailover) {
				t.Errorf("proved at %v, then at %v and %v", v.Recovery[0].Proved, afterFailover, afterRestart)
			}
			site.link(site.options.bucket).heal()
		})
	}
}

func TestRecoveryRecordsNeedLevel5(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 1, level: 4})
		t, ctx, c := w.t, w.t.Context(), s.client()
		noError(t, errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		if got, err := c.CheckRecovery(ctx, "v"); err != nil || got.Checks[0].Result == api.RecoveryUnchecked {
			t.Errorf("reported %+v, %v", got, err)
		}
		if all, err := c.Recovery(ctx); err != nil || all[0].Checks[0].Result != api.RecoveryUnchecked {
			t.Errorf("stored %+v, %v", all, err)
		}
	})
}
