package sites

import (
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestRebuildBringsTheWholeSite(t *testing.T) {
	o := SharedKey
	o.Nodes = 3
	RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
		ctx, far := t.Context(), p.NewBucket("far")
		check := p.Furnish(far)
		before := p.Bucket.Backup()
		drill := p.DrillBucket(p.Bucket.Raw())
		if len(drill.Obstacles)+len(drill.Warnings) > 0 || len(drill.Volumes) != 2 || drill.Volumes[1].Sampled == 0 || drill.Tokens != 1 || len(drill.Mirrors) != 1 {
			t.Errorf("the drill: %+v", drill)
		}
		if !reflect.DeepEqual(before, p.Bucket.Backup()) {
			t.Error("the drill has changed the bucket")
		}
		p.A.Crash()
		if _, err := p.Rebuild(p.B, api.RebuildSite{}, false); api.ReasonOf(err) != api.ReasonNotMember {
			t.Fatalf("a single node would lower the policy: %v", err)
		}
		NoError(t, p.B.Client().InitCluster(ctx))
		NoError(t, RetrySimulated(func() error { return ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)) }))
		check(p.B)
		p.Disk.MustHoldAt(p.B.Nodes[0], 'a')
		p.Disk.MustFill('b')
		NoError(t, p.B.Client().Drain(ctx))
		NoError(t, ErrorOf(p.B.Client().WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		p.WantProblem(p.B, api.ProblemWritesLost, true)
		if v, _ := p.B.Client().Volume(ctx, "v"); v.Policy.Ack != "quorum" {
			t.Errorf("the policy is %+v", v.Policy)
		}
		if again, err := p.Rebuild(p.B, api.RebuildSite{}, false); err != nil || len(again.Volumes) > 0 {
			t.Errorf("a repetition: %+v, %v", again, err)
		}

		// The next disaster takes the first bucket too. The mirror has the records of both sites.
		p.B.Crash()
		o.Nodes, o.Bucket = 1, far
		c := p.NewSite("c", o)
		WantRefusal(t, ErrorOf(p.Rebuild(c, api.RebuildSite{Standalone: true}, false)), "is a mirror")
		NoError(t, ErrorOf(p.Rebuild(c, api.RebuildSite{Standalone: true}, true)))
		check(c)
		p.Disk.MustHoldAt(c.Nodes[0], 'b')
	})
}

func TestRebuildSurvivesInterruptions(t *testing.T) {
	for request, done := int64(1), false; !done && !t.Failed(); request += 7 {
		RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
			check := p.Furnish(p.NewBucket("far"))
			p.A.Crash()
			var requests atomic.Int64
			n := p.B.Nodes[0]
			p.B.Link(p.Bucket).Intercept(func(objectstore.Op, string) error {
				if s := n.Gateway(); s != nil && s.Parts.Catalog.State().Standby.Role != "" && requests.Add(1) == request {
					go n.Crash()
				}
				return nil
			})
			_, err := p.Rebuild(p.B, api.RebuildSite{}, true)
			p.B.Link(p.Bucket).Heal()
			if done = err == nil; done {
				return
			}
			n.Crash()
			NoError(t, p.B.Start())
			if found := ProblemOf(t, n.Gateway(), api.ProblemVolumeNotServed); found == nil && len(n.Gateway().Parts.Catalog.State().Targets) == 0 {
				t.Errorf("request %d: the unfinished rebuild is no problem", request)
			}
			NoError(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)))
			check(p.B)
			p.Disk.MustHoldAt(n, 'a')
		})
	}
}

func TestRebuildRefusesMistakes(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		stop := make(chan struct{})
		go func() {
			for stopped := false; !stopped; {
				p.Disk.MustFill('a')
				select {
				case stop <- struct{}{}:
					stopped = true
				case <-time.After(time.Second):
				}
			}
		}()
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)), "the site is running")
		<-stop
		p.Store('b')

		o := p.B.Options
		o.Keys = []string{strings.Repeat("2", 64)}
		WantRefusal(t, ErrorOf(p.Rebuild(p.NewSite("other-key", o), api.RebuildSite{}, true)), "needs master key")
		o.Keys = nil
		WantRefusal(t, ErrorOf(p.Rebuild(p.NewSite("no-key", o), api.RebuildSite{}, true)), "needs master key")
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{From: p.NewBucket("empty").URL}, true)), "no site record")
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{Site: "nosuch"}, true)), "no record of site")

		// Two sites share the prefix.
		c := p.NewSite("c", p.B.Options)
		p.Create(c, "theirs", "")
		time.Sleep(RecordDelay)
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, true)), "several sites")
		p.Store('c')
		NoError(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{Site: c.Nodes[0].Gateway().Parts.Catalog.State().Node.String()[:8]}, true)))
		p.Store('d')
	})
}

// The former site is alive, and has changed its record last.
func TestRebuildChoosesTheLastWriter(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx := t.Context()
		NoError(t, ErrorOf(p.B.Client().RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: "v"})))
		current := p.Token(p.B, "current")
		time.Sleep(RecordDelay)
		former := p.Token(p.A, "former")
		time.Sleep(RecordDelay)
		p.B.Crash()
		c := p.NewSite("c", p.B.Options)
		NoError(t, ErrorOf(p.Rebuild(c, api.RebuildSite{}, false)))
		if !current(c) || former(c) {
			t.Errorf("the tokens are %+v", c.Nodes[0].Gateway().Parts.Catalog.State().Tokens)
		}
	})
}

func TestRebuildFinishesAManualRestore(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		check := p.Furnish(p.NewBucket("far"))
		p.A.Crash()
		NoError(t, ErrorOf(p.B.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: p.Bucket.URL, Volume: "v"})))
		time.Sleep(RecordDelay)
		NoError(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)))
		check(p.B)
	})
}

func TestRecordWithoutAKeyHasNoSecrets(t *testing.T) {
	RunLoneSite(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		p.Token(p.A, "driver")
		NoError(t, ErrorOf(p.A.Client().AttachVolume(t.Context(), "v", "iqn.2026-11.com.example:db1", api.AttachVolume{})))
		NoError(t, ErrorOf(p.A.Client().AddMirror(t.Context(), api.AddMirror{Name: "far", URL: p.NewBucket("far").URL})))
		time.Sleep(RecordDelay)
		if drill := p.DrillBucket(p.Bucket.Raw()); len(drill.Obstacles) != 3 {
			t.Errorf("the drill names %q", drill.Obstacles)
		}
		p.A.Crash()
		out, err := p.Rebuild(p.B, api.RebuildSite{}, false)
		for _, part := range []string{"CHAP", "token", "mirror far"} {
			if err != nil || !strings.Contains(strings.Join(out.Warnings, "\n"), part) {
				t.Errorf("no warning of %s: %q, %v", part, out.Warnings, err)
			}
		}
	})
}

func TestDrillFindsAMissingObject(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		NoError(t, ErrorOf(p.A.Client().CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"})))
		p.Store('b')
		p.A.Crash()
		for key, body := range p.Bucket.Backup() {
			if h, _ := volumelog.DecodeHeader(body); (h == nil || h.Kind != volumelog.KindData || h.LastLSN > 1) && !strings.Contains(key, "/keys/") {
				continue
			}
			damaged := p.NewBucket(key)
			damaged.RollBack(p.Bucket.Backup())
			NoError(t, damaged.Raw().Delete(t.Context(), key))
			if drill := p.DrillBucket(damaged.Raw()); len(drill.Obstacles) != 1 {
				t.Errorf("without %s: %+v", key, drill)
			}
		}
	})
}

func TestRecordCostFollowsChange(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		var requests atomic.Int64
		p.A.Link(p.Bucket).Intercept(func(_ objectstore.Op, key string) error {
			if strings.HasPrefix(key, volumelog.SitePrefix) {
				requests.Add(1)
			}
			return nil
		})
		for i := range 12 {
			p.Store(byte(i))
			time.Sleep(6 * time.Minute)
		}
		if n := requests.Swap(0); n != 2 { // the hourly listing and read
			t.Errorf("%d requests in 72 minutes of writes", n)
		}
		for i := range 20 {
			p.Token(p.A, fmt.Sprint("t", i))
		}
		time.Sleep(RecordDelay)
		if n := requests.Load(); n == 0 || n > 6 {
			t.Errorf("%d requests for a burst of changes", n)
		}
	})
}

func TestRefusedRecordIsAProblem(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		p.A.Link(p.Bucket).Intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.HasPrefix(key, volumelog.SitePrefix) {
				return objectstore.ErrDenied
			}
			return nil
		})
		p.Token(p.A, "driver")
		time.Sleep(7 * time.Minute)
		p.WantProblem(p.A, api.ProblemNodeImpaired, true)
		p.A.Link(p.Bucket).Heal()
		time.Sleep(2 * time.Minute)
		p.WantProblem(p.A, api.ProblemNodeImpaired, false)
		if drill := p.DrillBucket(p.Bucket.Raw()); drill.Tokens != 1 {
			t.Errorf("%+v", drill)
		}
	})
}

func TestRecordFollowsARepoint(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		moved := p.NewBucket("moved")
		moved.RollBack(p.Bucket.Backup())
		NoError(t, ErrorOf(p.A.Client().RepointBucket(t.Context(), api.RepointBucket{From: p.Bucket.URL, To: moved.URL})))
		p.Store('b')
		time.Sleep(RecordDelay)
		p.A.Crash()
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)), "outdated")
		NoError(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{From: moved.URL}, false)))
		p.Disk.MustHoldAt(p.B.Nodes[0], 'b')
	})
}
