package gateway

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// sitePair is site a, whose volume v holds 'a' at LUN 0, and its standby b.
type sitePair struct {
	*simWorld
	bucket *simBucket
	a, b   *worldSite
	disk   *simDisk
}

var sharedKey = siteOptions{keys: []string{strings.Repeat("1", 64)}}

func runPair(t *testing.T, o siteOptions, test func(t *testing.T, p *sitePair)) {
	runWorld(t, 1, func(w *simWorld) {
		o.bucket = w.newBucket("first")
		p := &sitePair{simWorld: w, bucket: o.bucket, a: w.newSite("a", o)}
		o.nodes = 1
		p.b, p.disk = w.newSite("b", o), worldDisk(p.a.nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: o.keys != nil})
		p.store('a')
		noError(w.t, errorOf(p.a.client().PublishSite(w.t.Context(), api.PublishSite{})))
		noError(w.t, errorOf(p.b.client().FollowSite(w.t.Context(), api.FollowSite{URL: p.bucket.url})))
		test(w.t, p)
	})
}

func (p *sitePair) store(content byte) {
	p.disk.mustFill(content)
	noError(p.t, p.a.client().Drain(p.t.Context()))
}

func (p *sitePair) create(s *worldSite, name, target string) {
	noError(p.t, errorOf(s.client().CreateVolume(p.t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Target: target})))
}

func (p *sitePair) handOver(s *worldSite) error {
	return errorOf(s.client().HandOverSite(p.t.Context(), api.HandOverSite{Force: true, TimeoutSeconds: 60}))
}

func (p *sitePair) promote(s *worldSite, r api.PromoteSite) api.Promoted {
	p.t.Helper()
	out, err := s.client().PromoteSite(p.t.Context(), r)
	noError(p.t, err)
	return out
}

func (p *sitePair) switchOver(from, to *worldSite) api.Promoted {
	p.t.Helper()
	noError(p.t, p.handOver(from))
	return p.promote(to, api.PromoteSite{})
}

func (p *sitePair) wantProblem(s *worldSite, code api.ProblemCode, open bool) {
	p.t.Helper()
	if found := problemOf(p.t, s.nodes[0].gateway(), code); (found != nil) != open {
		p.t.Fatalf("problem %s at site %s: %+v", code, s.name, found)
	}
}

// rollBackVolumes puts the volumes' objects back, and keeps the site records.
func (p *sitePair) rollBackVolumes(to simBackup) {
	mixed := p.bucket.backup()
	maps.DeleteFunc(mixed, func(key string, _ []byte) bool { return strings.HasPrefix(key, "volumes/") && to[key] == nil })
	p.bucket.rollBack(mixed)
}

// drill restores v at a third site, and overwrites it there.
func (p *sitePair) drill() {
	c, ctx := p.newSite("c", p.b.options), p.t.Context()
	noError(p.t, errorOf(c.client().RestoreVolume(ctx, api.RestoreVolume{From: p.bucket.url, Volume: "v", Force: true})))
	p.mapAt(c).mustFill('x')
	noError(p.t, c.client().Drain(ctx))
	c.crash()
}

// mapAt attaches a restored volume v.
func (p *sitePair) mapAt(s *worldSite) *simDisk {
	noError(p.t, errorOf(s.client().CreateTarget(p.t.Context(), api.CreateTarget{Name: iqn})))
	noError(p.t, errorOf(s.client().MapLUN(p.t.Context(), iqn, api.MapLUN{Volume: "v"})))
	session, err := p.disk.session.host.login(s.nodes[0], iqn)
	noError(p.t, err)
	d, err := session.attach(0)
	noError(p.t, err)
	return d
}

func wantText(t *testing.T, all []string, part string) {
	t.Helper()
	if !slices.ContainsFunc(all, func(text string) bool { return strings.Contains(text, part) }) {
		t.Fatalf("%q lacks %q", all, part)
	}
}

func TestPromotionKnowsThatTheSiteHasLeftItsBucket(t *testing.T) { leaveBucket(t, 0) }

func TestLastConfigurationIsRetried(t *testing.T) { leaveBucket(t, 3*time.Minute) }

// leaveBucket has a site stop publishing in its first bucket, which refuses its records for a while.
func leaveBucket(t *testing.T, outage time.Duration) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		o, other := siteOptions{bucket: w.newBucket("first")}, w.newBucket("second")
		p, c := &sitePair{simWorld: w, a: w.newSite("a", o), b: w.newSite("b", o)}, w.newSite("c", siteOptions{bucket: other})
		p.create(c, "v", "")
		noError(t, c.client().DeleteVolume(ctx, "v", api.DeleteVolume{}))
		noError(t, errorOf(p.a.client().PublishSite(ctx, api.PublishSite{})))
		noError(t, errorOf(p.b.client().FollowSite(ctx, api.FollowSite{URL: o.bucket.url})))
		time.Sleep(5 * time.Second)
		if outage > 0 {
			p.a.link(o.bucket).cut("site/")
		}
		noError(t, errorOf(p.a.client().RestoreVolume(ctx, api.RestoreVolume{From: other.url, Volume: "v"})))
		time.Sleep(outage)
		p.a.link(o.bucket).heal()
		time.Sleep(5*time.Second + outage/2)
		p.a.crash()
		const want = "1 volume in other buckets"
		wantText(t, []string{fmt.Sprint(errorOf(p.b.client().PromoteSite(ctx, api.PromoteSite{})))}, want)
		wantText(t, p.promote(p.b, api.PromoteSite{Force: true}).Warnings, want)
	})
}

func TestHandoverKeepsTheLastCopy(t *testing.T) {
	for _, want := range []string{"nothing was handed over", "unfinished"} {
		runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
			old := p.bucket.backup()
			p.store('b')
			whole, link := p.bucket.backup(), p.a.link(p.bucket)
			link.intercept(func(objectstore.Op, string) error {
				if want != "unfinished" || len(p.a.nodes[0].gateway().catalog.State().Targets) == 0 {
					p.rollBackVolumes(old)
				}
				return nil
			})
			wantCode(t, p.handOver(p.a), api.CodeConflict, want)
			noError(t, errorOf(p.a.client().Volume(t.Context(), "v")))
			link.heal()
			maps.Copy(whole, p.bucket.backup())
			p.bucket.rollBack(whole)
			p.switchOver(p.a, p.b)
			p.disk.mustHoldAt(p.b.nodes[0], 'b')
		})
	}
}

func TestPromotionVerifiesAHandover(t *testing.T) {
	for _, level := range []int{4, 0} {
		for _, fault := range []string{"late", "short", "drill"} {
			t.Run(fmt.Sprint(fault, level), func(t *testing.T) {
				runPair(t, siteOptions{level: level}, func(t *testing.T, p *sitePair) {
					old := p.bucket.backup()
					p.store('b')
					noError(t, p.handOver(p.a))
					whole := p.bucket.backup()
					if fault == "drill" {
						p.drill()
					} else {
						p.rollBackVolumes(old)
					}
					wantText(t, p.promote(p.b, api.PromoteSite{DryRun: true}).Obstacles, "volume v: ")
					for range 2 {
						if out := p.promote(p.b, api.PromoteSite{}); out.Failed != 1 || out.Lossless {
							t.Fatalf("%+v", out)
						}
					}
					if fault == "late" {
						p.bucket.rollBack(whole)
					}
					out := p.promote(p.b, api.PromoteSite{Force: fault != "late"})
					if out.Failed > 0 || !out.HandedOver || out.Lossless != (fault == "late" && level == 0) {
						t.Fatalf("%+v", out)
					}
					p.wantProblem(p.b, api.ProblemWritesLost, fault != "late")
				})
			})
		}
	}
}

// Each command loses power before each of its puts in turn.
func TestReceiptsSurviveCrashes(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		from, to := p.a, p.b
		for step, more := int64(0), true; more; step++ {
			more = false
			crashIn := func(s *worldSite, command func()) {
				link := s.link(p.bucket)
				link.changes.Store(0)
				link.intercept(func(op objectstore.Op, _ string) error {
					if op == objectstore.OpPut && link.changes.Load() >= step {
						s.crash()
					}
					return nil
				})
				command()
				link.heal()
				more = more || !s.nodes[0].running()
				noError(t, s.start())
			}
			p.disk.mustFill('b' + byte(step))
			crashIn(from, func() { _ = p.handOver(from) })
			noError(t, p.handOver(from))
			crashIn(to, func() { _, _ = to.client().PromoteSite(t.Context(), api.PromoteSite{}) })
			if out := p.promote(to, api.PromoteSite{}); len(out.Volumes) > 0 && !out.Lossless {
				t.Fatalf("step %d: %+v", step, out)
			}
			p.disk.mustHoldAt(to.nodes[0], 'b'+byte(step))
			from, to = to, from
		}
	})
}

func TestDisasterPromotionNamesLosses(t *testing.T) {
	for _, want := range []string{"the bucket ends at", "it was restored in this bucket"} {
		runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
			old := p.bucket.backup()
			p.b.crash() // a map that is ahead of the bucket would stop the restore
			p.store('b')
			time.Sleep(3 * time.Second)
			if p.a.crash(); strings.Contains(want, "restored") {
				p.drill()
			} else {
				p.rollBackVolumes(old)
			}
			noError(t, p.b.start())
			wantText(t, p.promote(p.b, api.PromoteSite{}).Warnings, "volume v: "+want)
			p.b.crash()
			noError(t, p.b.start())
			p.wantProblem(p.b, api.ProblemWritesLost, true)
		})
	}
}

func TestPromotionIsRefusedOnlyWhileTheSiteWrites(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		time.Sleep(2 * time.Minute)
		p.a.link(p.bucket).cut("/log/")
		p.disk.mustFill('b')
		time.Sleep(3 * time.Second)
		wantCode(t, errorOf(p.b.client().PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "standby handover")
		p.a.crash()
		began := time.Now()
		wantText(t, p.promote(p.b, api.PromoteSite{}).Warnings, "volume v: the former site had acknowledged")
		if took := time.Since(began); took > 8*time.Second {
			t.Errorf("the promotion took %s of simulated time", took)
		}
	})
}

func TestPromotionNamesUnpublishedVolumes(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		p.a.link(p.bucket).cut("site/")
		p.create(p.a, "fresh", "")
		p.create(p.a, "scrapped", "")
		time.Sleep(10 * time.Second)
		noError(t, p.a.client().DeleteVolume(t.Context(), "scrapped", api.DeleteVolume{}))
		p.a.crash()
		out := p.promote(p.b, api.PromoteSite{})
		if wantText(t, out.Warnings, `"fresh" is in the bucket`); strings.Contains(fmt.Sprint(out.Warnings), "scrapped") {
			t.Errorf("%q", out.Warnings)
		}
		p.wantProblem(p.b, api.ProblemWritesLost, true) // although the last report shows no loss
	})
}

func TestPromotionServesAllButAConflict(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		p.create(p.a, "beside", iqn)
		p.create(p.a, "apart", iqn+"2")
		p.create(p.b, "own", iqn)
		p.wantProblem(p.b, api.ProblemStandbyNotReady, true)
		wantText(t, p.promote(p.b, api.PromoteSite{DryRun: true}).Obstacles, "LUN 0")
		noError(t, p.handOver(p.a))
		wantCode(t, errorOf(p.b.client().PromoteSite(t.Context(), api.PromoteSite{})), api.CodeConflict, "volume v, because own has its LUN")
		if s := p.b.nodes[0].gateway().catalog.State(); len(s.Targets) != 2 || len(s.Target(iqn).LUNs) != 2 {
			t.Fatalf("%+v", s.Targets)
		}
		noError(t, p.disk.session.reconnect(p.b.nodes[0]))
		if p.disk.write(0, make([]byte, 4096), true) == nil {
			t.Fatal("a write for v went to the standby's own volume")
		}
		noError(t, p.b.client().UnmapLUN(t.Context(), iqn, 0))
		p.promote(p.b, api.PromoteSite{})
		noError(t, errorOf(p.disk.session.attach(0)))
		p.disk.mustHoldAt(p.b.nodes[0], 'a')
	})
}

func TestDryRunAndHealthCheckAccess(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		check := func(obstacle string) {
			t.Helper()
			time.Sleep(16 * time.Minute)
			p.wantProblem(p.b, api.ProblemStandbyNotReady, obstacle != "")
			if out := p.promote(p.b, api.PromoteSite{DryRun: true}); obstacle != "" {
				wantText(t, out.Obstacles, obstacle)
			} else if len(out.Obstacles) > 0 || len(out.Volumes) != 1 {
				t.Fatalf("%+v", out)
			}
		}
		rekey := func(s *worldSite, keys ...string) {
			s.setKeys(keys...)
			noError(t, s.nodes[0].reload())
		}
		newer := strings.Repeat("2", 64) // it encrypts the records, but not yet the volume's key
		rekey(p.a, newer, sharedKey.keys[0])
		rekey(p.b, newer)
		time.Sleep(10 * time.Second)
		p.a.crash()
		objects, revision := p.bucket.backup(), p.b.nodes[0].gateway().catalog.State().Revision
		check("key of volume v")
		rekey(p.b, newer, sharedKey.keys[0])
		p.b.link(p.bucket).intercept(func(op objectstore.Op, _ string) error {
			if op == objectstore.OpPut {
				return errors.New("access denied")
			}
			return nil
		})
		check("cannot write to")
		p.b.link(p.bucket).heal()
		check("")
		if !reflect.DeepEqual(objects, p.bucket.backup()) || p.b.nodes[0].gateway().catalog.State().Revision != revision {
			t.Error("the checks have changed the bucket or the catalogue")
		}
	})
}

func TestHandoverWithoutPromotionIsAProblem(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		noError(t, p.handOver(p.a))
		for _, open := range []bool{true, false} {
			time.Sleep(75 * time.Second)
			p.wantProblem(p.a, api.ProblemVolumeNotServed, open)
			p.wantProblem(p.b, api.ProblemVolumeNotServed, open)
			p.promote(p.b, api.PromoteSite{})
		}
	})
}

func TestNodeThatMissedASwitchOverReportsNoTakeover(t *testing.T) {
	runPair(t, siteOptions{nodes: 3}, func(t *testing.T, p *sitePair) {
		n := p.a.nodes[2]
		n.isolate(true)
		time.Sleep(15 * time.Second)
		p.switchOver(p.a, p.b)
		p.switchOver(p.b, p.a)
		time.Sleep(70 * time.Second)
		if s, err := n.gateway().NodeStandby(t.Context()); err != nil || s.TakenOverIn != "" {
			t.Fatalf("%+v, %v", s, err)
		}
	})
}

// The volume's log has a snapshot and no data, and its former site still publishes it.
func TestFollowingKeepsAVolumeThatThisSiteRestored(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		ctx, id := t.Context(), p.spare("empty")
		time.Sleep(10 * time.Second)
		c := p.newSite("c", p.b.options).client()
		noError(t, errorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: p.bucket.url, Volume: id, Force: true})))
		time.Sleep(5 * time.Second)
		wantCode(t, errorOf(c.FollowSite(ctx, api.FollowSite{URL: p.bucket.url, SetAside: true})), api.CodeConflict, "still owns")
	})
}
