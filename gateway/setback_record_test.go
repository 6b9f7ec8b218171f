package gateway

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// storedConfigurations returns the site's record, and what it has published for a standby.
func (b *simBucket) storedConfigurations() simBackup {
	all := b.backup()
	maps.DeleteFunc(all, func(key string, _ []byte) bool { return !strings.HasPrefix(key, "site/config/") })
	maps.Copy(all, b.siteRecords())
	return all
}

func TestOldDisksKeepTheNewerRecord(t *testing.T) {
	for _, c := range []struct {
		nodes           int
		outage, restart bool
	}{{1, false, true}, {1, true, true}, {1, true, false}, {3, false, false}, {3, true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			o := sharedKey
			o.nodes = c.nodes
			runLoneSite(t, o, func(t *testing.T, p *sitePair) {
				ctx, a, far := t.Context(), p.a.client, p.addCurrentMirror("far")
				noError(t, errorOf(a().PublishSite(ctx, api.PublishSite{})))
				p.token(p.a, "revoked")
				restore := p.a.backUp(wholeMachine, p.a.nodes...)
				if c.restart {
					p.a.cutPower()
					p.disk.mustHoldAt(p.a.nodes[0], 'a')
				}
				p.store('b')
				p.create(p.a, "later", "")
				noError(t, a().RevokeAccessToken(ctx, "revoked"))
				time.Sleep(2 * recordDelay)
				restore()
				newer := map[*simBucket]simBackup{p.bucket: p.bucket.storedConfigurations(), far: far.storedConfigurations()}
				wantKept := func(when string) {
					t.Helper()
					time.Sleep(15 * time.Second)
					for b, want := range newer {
						if !maps.EqualFunc(b.storedConfigurations(), want, bytes.Equal) {
							t.Fatalf("%s, the configuration in %s is replaced", when, b.url)
						}
					}
				}
				if c.outage {
					p.a.link(p.bucket).cut("")
				}
				noError(t, p.a.start())
				wantKept("after the start")
				if !strings.Contains(p.logs(), "are older than the bucket, so the stored configuration is kept") {
					t.Error("the site does not say why it stores no record")
				}
				p.a.link(p.bucket).heal()
				noError(t, retrySimulated(func() error { return p.a.reportsSetBack("v") }))
				p.create(p.a, "sound", "")
				p.wantChecked("sound", api.RecoveryInconclusive, api.RecoveryInconclusive)
				if errorOf(a().RotateKeys(ctx)) == nil {
					t.Error("a key rotation succeeds")
				}
				wantKept("after a check and a rotation")

				v, err := a().Volume(ctx, "v")
				noError(t, err)
				p.disk.session.close()
				noError(t, a().UnmapLUN(ctx, iqn, 0))
				noError(t, a().DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
				noError(t, errorOf(a().RestoreVolume(ctx, api.RestoreVolume{From: p.bucket.url, Volume: v.UUID})))
				for b := range newer {
					for end := time.Now().Add(70 * time.Second); p.drillBucket(b.raw()).Tokens != 1; time.Sleep(5 * time.Second) {
						if time.Now().After(end) {
							t.Fatalf("recording has not resumed in %s", b.url)
						}
					}
				}
			})
		})
	}
}

func TestCurrentDisksRecordAfterARestart(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, fault := range []string{"outage", "locked", "fenced"} {
			t.Run(fmt.Sprintf("nodes=%d, %s", nodes, fault), func(t *testing.T) {
				o := sharedKey
				o.nodes = nodes
				runLoneSite(t, o, func(t *testing.T, p *sitePair) {
					far := p.addCurrentMirror("far")
					p.a.crash()
					switch fault {
					case "outage":
						p.a.link(p.bucket).cut("")
					case "locked":
						p.a.setKeys(strings.Repeat("2", 64))
					case "fenced":
						noError(t, errorOf(p.b.client().RestoreVolume(t.Context(), api.RestoreVolume{From: p.bucket.url, Volume: "v", Force: true})))
					}
					noError(t, p.a.start())
					time.Sleep(20 * time.Second)
					before := far.siteRecords()
					p.token(p.a, "driver")
					if time.Sleep(recordDelay); maps.EqualFunc(far.siteRecords(), before, bytes.Equal) {
						t.Error("the change is not recorded")
					}
					p.a.link(p.bucket).heal()
				})
			})
		}
	}
}

func TestDrainStoresTheRecord(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		o := sharedKey
		o.nodes = nodes
		runLoneSite(t, o, func(t *testing.T, p *sitePair) {
			for i, n := range p.a.nodes {
				p.token(p.a, fmt.Sprint("driver", i))
				noError(t, n.client.Drain(t.Context()))
				if drill := p.drillBucket(p.bucket.raw()); drill.Tokens != i+1 {
					t.Errorf("node %d of %d: %+v", i, nodes, drill)
				}
			}
			p.a.link(p.bucket).intercept(func(op objectstore.Op, key string) error {
				return either(op == objectstore.OpPut && strings.HasPrefix(key, "site/"), objectstore.ErrFull, nil)
			})
			p.token(p.a, "unrecorded")
			noError(t, p.a.client().Drain(t.Context()))
			if !strings.Contains(p.a.w.logs(), "cannot store the site's record after a drain") {
				t.Error("the drain has not warned of the outdated record")
			}
		})
	}
}

func TestSwitchFromOldDisksNamesTheCause(t *testing.T) {
	runLoneSite(t, siteOptions{nodes: 1}, func(t *testing.T, p *sitePair) {
		p.addCurrentMirror("far")
		restore := p.a.backUp(wholeMachine, p.a.nodes...)
		for range 2 {
			p.a.cutPower()
			p.disk.mustHoldAt(p.a.nodes[0], 'a')
		}
		p.store('b')
		noError(t, errorOf(p.a.client().WaitMirror(t.Context(), "far", api.WaitMirror{})))
		restore()
		p.a.link(p.bucket).cut("")
		noError(t, p.a.start())
		wantCode(t, errorOf(p.a.client().SwitchToMirror(t.Context(), "far", api.SwitchToMirror{})), api.CodeConflict, "older than the mirror")
	})
}
