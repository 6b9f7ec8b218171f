package sites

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestRecoveryCheckFindsLosses(t *testing.T) {
	for name, harm := range map[string]func(l *SiteLink, old SimBackup){
		"rolled back": func(l *SiteLink, old SimBackup) { l.Target.RollBack(old) },
		"emptied":     func(l *SiteLink, _ SimBackup) { l.Target.RollBack(nil) },
		"deleted": func(l *SiteLink, _ SimBackup) {
			l.Intercept(func(objectstore.Op, string) error { return objectstore.ErrNoBucket })
		},
		"archived": func(l *SiteLink, _ SimBackup) {
			l.Intercept(func(op objectstore.Op, key string) error {
				return Either(op != objectstore.OpList && op != objectstore.OpHead && strings.Contains(key, "/log/"), objectstore.ErrArchived, nil)
			})
		},
		"without the wrapped key": func(l *SiteLink, _ SimBackup) {
			now := l.Target.Backup()
			maps.DeleteFunc(now, func(key string, _ []byte) bool { return strings.Contains(key, "/key") })
			l.Target.RollBack(now)
		},
		"without the end of an import": func(l *SiteLink, old SimBackup) {
			id := volumelog.ParseKey(slices.Max(slices.Collect(maps.Keys(old)))).Volume
			_ = volumelog.PutDisk(context.Background(), l.Target.Raw(), id, volumelog.Disk{Incomplete: true}) // or the check passes
		},
		"with corrupt data": func(l *SiteLink, old SimBackup) {
			now := l.Target.Backup()
			for key, body := range now {
				if old[key] == nil && strings.Contains(key, "/log/") && len(body) > volumelog.HeaderBlock {
					body[len(body)-1]++
				}
			}
			l.Target.RollBack(nil)
			l.Target.RollBack(now)
		},
	} {
		for i, source := range []string{"bucket", "mirror"} {
			t.Run(source+" "+name, func(t *testing.T) {
				Simulated(t, func(t *testing.T) {
					site, links := CheckedSite(t)
					link, want := links[i], []string{api.RecoveryProved, api.RecoveryProved}
					old := link.Target.Backup()
					site.WriteMirrored('b')
					proved, whole := site.WantRecovery(want...)[i].Proved, link.Target.Backup()
					link.BeforePut(func(string) error { return objectstore.ErrTransient }) // no repair
					harm(link, old)
					want[i] = api.RecoveryFailed
					site.WantRecovery(want...)

					link.Heal()
					link.Cut("")
					want[i] = api.RecoveryInconclusive
					site.WantRecovery(want...)
					v, err := site.Volume(t.Context(), "v")
					if NoError(t, err); ProblemOf(t, site.Node, api.ProblemRecoveryFailed) == nil || !v.Recovery[i].Proved.Equal(proved) {
						t.Errorf("the failure or the last proof is forgotten: %+v", v.Recovery)
					}

					link.Target.RollBack(nil)
					link.Target.RollBack(whole)
					link.Heal()
					site.WriteMirrored('c')
					if site.WantRecovery(api.RecoveryProved, api.RecoveryProved); ProblemOf(t, site.Node, api.ProblemRecoveryFailed) != nil {
						t.Error("the problem has outlasted its cause")
					}
				})
			})
		}
	}
}

func TestRecoveryCheckNamesWritesAwaitingUpload(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, _ := CheckedSite(t)
		time.Sleep(RecordDelay)
		site.Link.BeforePut(func(string) error { return objectstore.ErrTransient })
		for _, pending := range []bool{false, true} {
			for _, c := range site.WantRecovery(api.RecoveryProved, api.RecoveryProved) {
				if strings.Contains(c.Detail, "awaiting upload") != pending {
					t.Errorf("pending writes: %v, but %+v", pending, c)
				}
			}
			site.Write("v", 'b')
		}
		site.Link.Heal()
	})
}

func TestRecoveryCheckNeedsTheMasterKey(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, _ := CheckedSite(t)
		site.WantRecovery(api.RecoveryProved, api.RecoveryProved)
		site.Machine.Site.SetKeys(strings.Repeat("2", 64))
		site.Parts.Keys.Set(volumelog.MasterKey{2})
		site.Holds("v", 'a') // the data key is still in memory
		site.WantRecovery(api.RecoveryFailed, api.RecoveryFailed)
		site.Restart()
		time.Sleep(10 * time.Second)
		site.WantRecovery(api.RecoveryFailed, api.RecoveryFailed)
	})
}

func TestRecoveryCheckOnlyReads(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, links := CheckedSite(t)
		time.Sleep(10 * time.Second)
		for _, l := range links {
			l.Intercept(func(op objectstore.Op, key string) error {
				if (op == objectstore.OpPut || op == objectstore.OpDelete) && !strings.Contains(key, "mirror-alive/") {
					t.Errorf("%v %s", op, key)
				}
				return nil
			})
			defer l.Heal()
		}
		for _, c := range site.WantRecovery(api.RecoveryProved, api.RecoveryProved) {
			if c.Sampled == 0 || c.Compared != c.Sampled || c.Requests > 30 {
				t.Errorf("%+v", c)
			}
		}
	})
}

// Two restores from copies of a bucket reach the same LSN with valid objects and different data.
func TestRecoveryCheckComparesData(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		origin, _ := CheckedSite(t)
		var twins [2]*SimSite
		for i := range twins {
			twins[i] = NewSimSite(t, objectstore.NewMem())
			twins[i].Link.Target.RollBack(origin.Link.Target.Backup())
			NoError(t, ErrorOf(twins[i].RestoreVolume(t.Context(), api.RestoreVolume{From: twins[i].Link.URL(), Volume: "v", Force: true})))
			twins[i].Write("v", byte('x'+i))
			NoError(t, twins[i].Drain(t.Context()))
		}
		v := twins[1].Named("v").Engine()
		_, err := twins[0].Named("v").Engine().TryRestore(t.Context(), twins[1].Link, v.Uploaded().Receipt(v.ID()))
		if !errors.Is(err, cache.ErrNotRestorable) || !strings.Contains(err.Error(), "differs from the site's") {
			t.Error(err)
		}
	})
}

func TestRecoveryCheckOfABusyVolume(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, links := CheckedSite(t)
		site.Machine.Cfg.GC.Grace = time.Nanosecond
		site.Restart()
		site.WriteMirrored('b')
		ctx, random := t.Context(), rand.New(rand.NewPCG(1, 1))
		var done atomic.Bool
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			defer done.Store(true)
			for i := range 600 {
				WriteBlocks(t, site.Named("v").Medium(), random.Uint64N(250), bytes.Repeat([]byte{byte(i)}, 4096*(1+i%4)))
				switch time.Sleep(40 * time.Millisecond); i % 100 {
				case 20, 70:
					writer.Go(func() { NoError(t, ErrorOf(site.CollectVolume(ctx, "v", api.CollectVolume{}))) })
				case 40:
					links[1].BeforePut(func(string) error { return objectstore.ErrTransient })
				case 90:
					links[1].Heal()
				}
			}
		})
		var compared [2]int
		for !done.Load() {
			got, err := site.CheckRecovery(ctx, "v")
			NoError(t, err)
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
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("a"), Nodes: nodes, Configure: func(c *config.Config) { c.Scrub.RecoveryInterval = 10 * time.Second }})
			NoError(t, ErrorOf(site.Client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})))
			NoError(t, ErrorOf(site.Client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			show := func() (v api.Volume) {
				NoError(t, RetrySimulated(func() (err error) {
					v, err = site.Client().Volume(ctx, "v")
					return err
				}))
				return v
			}
			time.Sleep(22 * time.Second)
			v := show()
			if v.Recovery[0].Result != api.RecoveryProved {
				t.Fatalf("no automatic check: %+v", v.Recovery)
			}
			site.Link(site.Options.Bucket).Cut("") // no further proof
			for _, n := range site.Nodes {
				if nodes > 1 && n.Gateway().Parts.Catalog.State().Node.String() == v.Owner {
					n.Crash()
					time.Sleep(15 * time.Second)
				}
			}
			afterFailover := show().Recovery[0].Proved
			site.Crash()
			NoError(t, site.Start())
			time.Sleep(10 * time.Second)
			if afterRestart := show().Recovery[0].Proved; afterFailover.Before(v.Recovery[0].Proved) || !afterRestart.Equal(afterFailover) {
				t.Errorf("proved at %v, then at %v and %v", v.Recovery[0].Proved, afterFailover, afterRestart)
			}
			site.Link(site.Options.Bucket).Heal()
		})
	}
}

func TestRecoveryRecordsNeedLevel5(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 1, Level: 4})
		t, ctx, c := w.T, w.T.Context(), s.Client()
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		if got, err := c.CheckRecovery(ctx, "v"); err != nil || got.Checks[0].Result == api.RecoveryUnchecked {
			t.Errorf("reported %+v, %v", got, err)
		}
		if all, err := c.Recovery(ctx); err != nil || all[0].Checks[0].Result != api.RecoveryUnchecked {
			t.Errorf("stored %+v, %v", all, err)
		}
	})
}
