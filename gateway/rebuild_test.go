package gateway

import (
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/siteconfig"
	"github.com/isergate/isergate/gateway/internal/admin/switchover"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// recordDelay is the time in which a change reaches the record.
const recordDelay = 5 * time.Second

// runLoneSite is runPair without a standby: b is an empty node with the same bucket and keys.
func runLoneSite(t *testing.T, o siteOptions, test func(t *testing.T, p *sitePair)) {
	runWorld(t, 1, func(w *simWorld) {
		o.bucket = w.newBucket("first")
		p := &sitePair{simWorld: w, bucket: o.bucket, a: w.newSite("a", o)}
		o.nodes = 1
		p.b, p.disk = w.newSite("b", o), worldDisk(p.a.nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: o.keys != nil})
		p.store('a')
		time.Sleep(recordDelay)
		test(w.t, p)
	})
}

func (p *sitePair) rebuild(s *worldSite, r api.RebuildSite, force bool) (api.Promoted, error) {
	out, err := s.client().PromoteSite(p.t.Context(), api.PromoteSite{Rebuild: &r, Force: force})
	if err == nil && out.Failed > 0 {
		err = fmt.Errorf("%+v", out)
	}
	return out, err
}

func (p *sitePair) drillBucket(b objectstore.Bucket) DrillResult {
	p.t.Helper()
	keys := &p.b.nodes[0].gateway().keys
	record, err := switchover.FindRecord(p.t.Context(), b, keys, "", uuid.Nil)
	noError(p.t, err)
	return new(Drill).examine(p.t.Context(), b, keys, record)
}

func wantRefusal(t *testing.T, err error, part string) {
	t.Helper()
	if !wasRefused(err) || !strings.Contains(err.Error(), part) {
		t.Fatalf("want a refusal with %q, got %v", part, err)
	}
}

// furnish gives site a one of everything that a rebuild brings back, and returns a check of that.
func (p *sitePair) furnish(far *simBucket) (check func(*worldSite)) {
	t, ctx, a := p.t, p.t.Context(), p.a.client()
	valid := p.token(p.a, "driver")
	noError(t, errorOf(a.CreateVolume(ctx, api.CreateVolume{Name: "db", SizeBytes: 1 << 20, Encrypt: true, Labels: &api.Labels{"tier": "gold"}})))
	noError(t, errorOf(a.ProtectVolume(ctx, "db")))
	noError(t, errorOf(a.AddHost(ctx, "db1", api.AddHost{Initiator: "iqn.2026-11.com.example:db1"})))
	noError(t, errorOf(a.AttachVolume(ctx, "db", "db1", api.AttachVolume{})))
	noError(t, errorOf(a.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"db", "v"}, EverySeconds: 3600, Keep: 3}})))
	noError(t, errorOf(a.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.url})))
	noError(t, errorOf(a.WaitMirror(ctx, "far", api.WaitMirror{})))
	time.Sleep(recordDelay)
	want, secrets := siteconfig.Export(new(p.a.nodes[0].gateway().catalog.State()))
	return func(s *worldSite) {
		t.Helper()
		got, gotSecrets := siteconfig.Export(new(s.nodes[0].gateway().catalog.State()))
		if !reflect.DeepEqual(got.Targets, want.Targets) || !reflect.DeepEqual(got.Hosts, want.Hosts) || !reflect.DeepEqual(got.Schedules, want.Schedules) {
			t.Errorf("the site has\n%+v\ninstead of\n%+v", got, want)
		}
		if len(secrets) == 0 || !reflect.DeepEqual(gotSecrets, secrets) || !valid(s) {
			t.Error("a CHAP secret or the token is lost")
		}
		if db, err := s.client().Volume(ctx, "db"); err != nil || !db.Protected || db.Labels["tier"] != "gold" {
			t.Errorf("%+v, %v", db, err)
		}
	}
}

func TestRebuildBringsTheWholeSite(t *testing.T) {
	o := sharedKey
	o.nodes = 3
	runLoneSite(t, o, func(t *testing.T, p *sitePair) {
		ctx, far := t.Context(), p.newBucket("far")
		check := p.furnish(far)
		before := p.bucket.backup()
		drill := p.drillBucket(p.bucket.raw())
		if len(drill.Obstacles)+len(drill.Warnings) > 0 || len(drill.Volumes) != 2 || drill.Volumes[1].Sampled == 0 || drill.Tokens != 1 || len(drill.Mirrors) != 1 {
			t.Errorf("the drill: %+v", drill)
		}
		if !reflect.DeepEqual(before, p.bucket.backup()) {
			t.Error("the drill has changed the bucket")
		}
		p.a.crash()
		if _, err := p.rebuild(p.b, api.RebuildSite{}, false); api.ReasonOf(err) != api.ReasonNotMember {
			t.Fatalf("a single node would lower the policy: %v", err)
		}
		noError(t, p.b.client().InitCluster(ctx))
		noError(t, retrySimulated(func() error { return errorOf(p.rebuild(p.b, api.RebuildSite{}, false)) }))
		check(p.b)
		p.disk.mustHoldAt(p.b.nodes[0], 'a')
		p.disk.mustFill('b')
		noError(t, p.b.client().Drain(ctx))
		noError(t, errorOf(p.b.client().WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		p.wantProblem(p.b, api.ProblemWritesLost, true)
		if v, _ := p.b.client().Volume(ctx, "v"); v.Policy.Ack != "quorum" {
			t.Errorf("the policy is %+v", v.Policy)
		}
		if again, err := p.rebuild(p.b, api.RebuildSite{}, false); err != nil || len(again.Volumes) > 0 {
			t.Errorf("a repetition: %+v, %v", again, err)
		}

		// The next disaster takes the first bucket too. The mirror has the records of both sites.
		p.b.crash()
		o.nodes, o.bucket = 1, far
		c := p.newSite("c", o)
		wantRefusal(t, errorOf(p.rebuild(c, api.RebuildSite{Standalone: true}, false)), "is a mirror")
		noError(t, errorOf(p.rebuild(c, api.RebuildSite{Standalone: true}, true)))
		check(c)
		p.disk.mustHoldAt(c.nodes[0], 'b')
	})
}

func TestRebuildSurvivesInterruptions(t *testing.T) {
	for request, done := int64(1), false; !done && !t.Failed(); request += 7 {
		runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
			check := p.furnish(p.newBucket("far"))
			p.a.crash()
			var requests atomic.Int64
			n := p.b.nodes[0]
			p.b.link(p.bucket).intercept(func(objectstore.Op, string) error {
				if s := n.gateway(); s != nil && s.catalog.State().Standby.Role != "" && requests.Add(1) == request {
					go n.crash()
				}
				return nil
			})
			_, err := p.rebuild(p.b, api.RebuildSite{}, true)
			p.b.link(p.bucket).heal()
			if done = err == nil; done {
				return
			}
			n.crash()
			noError(t, p.b.start())
			if found := problemOf(t, n.gateway(), api.ProblemVolumeNotServed); found == nil && len(n.gateway().catalog.State().Targets) == 0 {
				t.Errorf("request %d: the unfinished rebuild is no problem", request)
			}
			noError(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, false)))
			check(p.b)
			p.disk.mustHoldAt(n, 'a')
		})
	}
}

func TestRebuildRefusesMistakes(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		stop := make(chan struct{})
		go func() {
			for stopped := false; !stopped; {
				p.disk.mustFill('a')
				select {
				case stop <- struct{}{}:
					stopped = true
				case <-time.After(time.Second):
				}
			}
		}()
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, false)), "the site is running")
		<-stop
		p.store('b')

		o := p.b.options
		o.keys = []string{strings.Repeat("2", 64)}
		wantRefusal(t, errorOf(p.rebuild(p.newSite("other-key", o), api.RebuildSite{}, true)), "needs master key")
		o.keys = nil
		wantRefusal(t, errorOf(p.rebuild(p.newSite("no-key", o), api.RebuildSite{}, true)), "needs master key")
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{From: p.newBucket("empty").url}, true)), "no site record")
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{Site: "nosuch"}, true)), "no record of site")

		// Two sites share the prefix.
		c := p.newSite("c", p.b.options)
		p.create(c, "theirs", "")
		time.Sleep(recordDelay)
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, true)), "several sites")
		p.store('c')
		noError(t, errorOf(p.rebuild(p.b, api.RebuildSite{Site: c.nodes[0].gateway().catalog.State().Node.String()[:8]}, true)))
		p.store('d')
	})
}

// The former site is alive, and has changed its record last.
func TestRebuildChoosesTheLastWriter(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx := t.Context()
		noError(t, errorOf(p.b.client().RestoreVolume(ctx, api.RestoreVolume{From: p.bucket.url, Volume: "v"})))
		current := p.token(p.b, "current")
		time.Sleep(recordDelay)
		former := p.token(p.a, "former")
		time.Sleep(recordDelay)
		p.b.crash()
		c := p.newSite("c", p.b.options)
		noError(t, errorOf(p.rebuild(c, api.RebuildSite{}, false)))
		if !current(c) || former(c) {
			t.Errorf("the tokens are %+v", c.nodes[0].gateway().catalog.State().Tokens)
		}
	})
}

func TestRebuildFinishesAManualRestore(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		check := p.furnish(p.newBucket("far"))
		p.a.crash()
		noError(t, errorOf(p.b.client().RestoreVolume(t.Context(), api.RestoreVolume{From: p.bucket.url, Volume: "v"})))
		time.Sleep(recordDelay)
		noError(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, false)))
		check(p.b)
	})
}

func TestRecordWithoutAKeyHasNoSecrets(t *testing.T) {
	runLoneSite(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		p.token(p.a, "driver")
		noError(t, errorOf(p.a.client().AttachVolume(t.Context(), "v", "iqn.2026-11.com.example:db1", api.AttachVolume{})))
		noError(t, errorOf(p.a.client().AddMirror(t.Context(), api.AddMirror{Name: "far", URL: p.newBucket("far").url})))
		time.Sleep(recordDelay)
		if drill := p.drillBucket(p.bucket.raw()); len(drill.Obstacles) != 3 {
			t.Errorf("the drill names %q", drill.Obstacles)
		}
		p.a.crash()
		out, err := p.rebuild(p.b, api.RebuildSite{}, false)
		for _, part := range []string{"CHAP", "token", "mirror far"} {
			if err != nil || !strings.Contains(strings.Join(out.Warnings, "\n"), part) {
				t.Errorf("no warning of %s: %q, %v", part, out.Warnings, err)
			}
		}
	})
}

func TestDrillFindsAMissingObject(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		noError(t, errorOf(p.a.client().CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"})))
		p.store('b')
		p.a.crash()
		for key, body := range p.bucket.backup() {
			if h, _ := volumelog.DecodeHeader(body); (h == nil || h.Kind != volumelog.KindData || h.LastLSN > 1) && !strings.Contains(key, "/keys/") {
				continue
			}
			damaged := p.newBucket(key)
			damaged.rollBack(p.bucket.backup())
			noError(t, damaged.raw().Delete(t.Context(), key))
			if drill := p.drillBucket(damaged.raw()); len(drill.Obstacles) != 1 {
				t.Errorf("without %s: %+v", key, drill)
			}
		}
	})
}

func TestRecordCostFollowsChange(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		var requests atomic.Int64
		p.a.link(p.bucket).intercept(func(_ objectstore.Op, key string) error {
			if strings.HasPrefix(key, volumelog.SitePrefix) {
				requests.Add(1)
			}
			return nil
		})
		for i := range 12 {
			p.store(byte(i))
			time.Sleep(6 * time.Minute)
		}
		if n := requests.Swap(0); n != 2 { // the hourly listing and read
			t.Errorf("%d requests in 72 minutes of writes", n)
		}
		for i := range 20 {
			p.token(p.a, fmt.Sprint("t", i))
		}
		time.Sleep(recordDelay)
		if n := requests.Load(); n == 0 || n > 6 {
			t.Errorf("%d requests for a burst of changes", n)
		}
	})
}

func TestRefusedRecordIsAProblem(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		p.a.link(p.bucket).intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.HasPrefix(key, volumelog.SitePrefix) {
				return objectstore.ErrDenied
			}
			return nil
		})
		p.token(p.a, "driver")
		time.Sleep(7 * time.Minute)
		p.wantProblem(p.a, api.ProblemNodeImpaired, true)
		p.a.link(p.bucket).heal()
		time.Sleep(2 * time.Minute)
		p.wantProblem(p.a, api.ProblemNodeImpaired, false)
		if drill := p.drillBucket(p.bucket.raw()); drill.Tokens != 1 {
			t.Errorf("%+v", drill)
		}
	})
}

func TestRecordFollowsARepoint(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		moved := p.newBucket("moved")
		moved.rollBack(p.bucket.backup())
		noError(t, errorOf(p.a.client().RepointBucket(t.Context(), api.RepointBucket{From: p.bucket.url, To: moved.url})))
		p.store('b')
		time.Sleep(recordDelay)
		p.a.crash()
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, false)), "outdated")
		noError(t, errorOf(p.rebuild(p.b, api.RebuildSite{From: moved.url}, false)))
		p.disk.mustHoldAt(p.b.nodes[0], 'b')
	})
}
