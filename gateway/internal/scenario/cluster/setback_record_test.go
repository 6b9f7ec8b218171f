package cluster

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestOldDisksKeepTheNewerRecord(t *testing.T) {
	for _, c := range []struct {
		nodes           int
		outage, restart bool
	}{{1, false, true}, {1, true, true}, {1, true, false}, {3, false, false}, {3, true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			o := SharedKey
			o.Nodes = c.nodes
			RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
				ctx, a, far := t.Context(), p.A.Client, p.AddCurrentMirror("far")
				NoError(t, ErrorOf(a().PublishSite(ctx, api.PublishSite{})))
				p.Token(p.A, "revoked")
				restore := p.A.BackUp(WholeMachine, p.A.Nodes...)
				if c.restart {
					p.A.CutPower()
					p.Disk.MustHoldAt(p.A.Nodes[0], 'a')
				}
				p.Store('b')
				p.Create(p.A, "later", "")
				NoError(t, a().RevokeAccessToken(ctx, "revoked"))
				time.Sleep(2 * RecordDelay)
				restore()
				newer := map[*SimBucket]SimBackup{p.Bucket: p.Bucket.StoredConfigurations(), far: far.StoredConfigurations()}
				wantKept := func(when string) {
					t.Helper()
					time.Sleep(15 * time.Second)
					for b, want := range newer {
						if !maps.EqualFunc(b.StoredConfigurations(), want, bytes.Equal) {
							t.Fatalf("%s, the configuration in %s is replaced", when, b.URL)
						}
					}
				}
				if c.outage {
					p.A.Link(p.Bucket).Cut("")
				}
				NoError(t, p.A.Start())
				wantKept("after the start")
				if !strings.Contains(p.Logs(), "are older than the bucket, so the stored configuration is kept") {
					t.Error("the site does not say why it stores no record")
				}
				p.A.Link(p.Bucket).Heal()
				NoError(t, RetrySimulated(func() error { return p.A.ReportsSetBack("v") }))
				p.Create(p.A, "sound", "")
				p.WantChecked("sound", api.RecoveryInconclusive, api.RecoveryInconclusive)
				if ErrorOf(a().RotateKeys(ctx)) == nil {
					t.Error("a key rotation succeeds")
				}
				wantKept("after a check and a rotation")

				v, err := a().Volume(ctx, "v")
				NoError(t, err)
				p.Disk.Session.Close()
				NoError(t, a().UnmapLUN(ctx, IQN, 0))
				NoError(t, a().DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
				NoError(t, ErrorOf(a().RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: v.UUID})))
				for b := range newer {
					for end := time.Now().Add(70 * time.Second); p.DrillBucket(b.Raw()).Tokens != 1; time.Sleep(5 * time.Second) {
						if time.Now().After(end) {
							t.Fatalf("recording has not resumed in %s", b.URL)
						}
					}
				}
			})
		})
	}
}

func TestRefusedRecordNamesTheNextOlderVolume(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, a := t.Context(), p.A.Client
		p.Create(p.A, "w", "")
		NoError(t, a().Drain(ctx))
		restore := p.A.BackUp(WholeMachine, p.A.Nodes...)
		NoError(t, ErrorOf(a().ChangeVolume(ctx, "w", api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		p.Store('b')
		restore()
		NoError(t, p.A.Start())
		wantNamed := func(name string) {
			t.Helper()
			NoError(t, RetrySimulated(func() error {
				health, err := a().Health(ctx)
				names := func(x api.Problem) bool { return strings.Contains(x.Detail, "continue volume "+name+" from") }
				if err == nil && !slices.ContainsFunc(health.Problems, names) {
					return fmt.Errorf("no problem names volume %s: %+v", name, health.Problems)
				}
				return err
			}))
		}
		wantNamed("v")
		p.Disk.Session.Close()
		NoError(t, a().UnmapLUN(ctx, IQN, 0))
		NoError(t, a().DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
		wantNamed("w")
	})
}

func TestCurrentDisksRecordAfterARestart(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, fault := range []string{"outage", "locked", "fenced"} {
			t.Run(fmt.Sprintf("nodes=%d, %s", nodes, fault), func(t *testing.T) {
				o := SharedKey
				o.Nodes = nodes
				RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
					far := p.AddCurrentMirror("far")
					p.A.Crash()
					switch fault {
					case "outage":
						p.A.Link(p.Bucket).Cut("")
					case "locked":
						p.A.SetKeys(strings.Repeat("2", 64))
					case "fenced":
						NoError(t, ErrorOf(p.B.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: p.Bucket.URL, Volume: "v", Force: true})))
					}
					NoError(t, p.A.Start())
					time.Sleep(20 * time.Second)
					before := far.SiteRecords()
					p.Token(p.A, "driver")
					if time.Sleep(RecordDelay); maps.EqualFunc(far.SiteRecords(), before, bytes.Equal) {
						t.Error("the change is not recorded")
					}
					p.A.Link(p.Bucket).Heal()
				})
			})
		}
	}
}

func TestDrainStoresTheRecord(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		o := SharedKey
		o.Nodes = nodes
		RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
			for i, n := range p.A.Nodes {
				p.Token(p.A, fmt.Sprint("driver", i))
				NoError(t, n.Client.Drain(t.Context()))
				if drill := p.DrillBucket(p.Bucket.Raw()); drill.Tokens != i+1 {
					t.Errorf("node %d of %d: %+v", i, nodes, drill)
				}
			}
			p.A.Link(p.Bucket).Intercept(func(op objectstore.Op, key string) error {
				return Either(op == objectstore.OpPut && strings.HasPrefix(key, "site/"), objectstore.ErrFull, nil)
			})
			p.Token(p.A, "unrecorded")
			NoError(t, p.A.Client().Drain(t.Context()))
			if !strings.Contains(p.A.W.Logs(), "cannot store the site's record after a drain") {
				t.Error("the drain has not warned of the outdated record")
			}
		})
	}
}

func TestSwitchFromOldDisksNamesTheCause(t *testing.T) {
	RunLoneSite(t, SiteOptions{Nodes: 1}, func(t *testing.T, p *SitePair) {
		p.AddCurrentMirror("far")
		restore := p.A.BackUp(WholeMachine, p.A.Nodes...)
		for range 2 {
			p.A.CutPower()
			p.Disk.MustHoldAt(p.A.Nodes[0], 'a')
		}
		p.Store('b')
		NoError(t, ErrorOf(p.A.Client().WaitMirror(t.Context(), "far", api.WaitMirror{})))
		restore()
		p.A.Link(p.Bucket).Cut("")
		NoError(t, p.A.Start())
		WantCode(t, ErrorOf(p.A.Client().SwitchToMirror(t.Context(), "far", api.SwitchToMirror{})), api.CodeConflict, "older than the mirror")
	})
}
