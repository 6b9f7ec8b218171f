package gateway

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func (b *simBucket) siteRecords() simBackup {
	all := b.backup()
	maps.DeleteFunc(all, func(key string, _ []byte) bool { return !strings.HasPrefix(key, "site/record/") })
	return all
}

func (b *simBucket) setSiteRecords(t *testing.T, to simBackup) {
	noError(t, b.raw().Delete(t.Context(), slices.Collect(maps.Keys(b.siteRecords()))...))
	for key, body := range to {
		noError(t, b.raw().PutIfAbsent(t.Context(), key, body))
	}
}

func (b *simBucket) damageSiteRecords(t *testing.T) {
	all := b.siteRecords()
	for _, body := range all {
		copy(body[300:], "####")
	}
	b.setSiteRecords(t, all)
}

func (p *sitePair) wantChecked(volume string, results ...string) {
	p.t.Helper()
	time.Sleep(2 * recordDelay)
	got, err := p.a.client().CheckRecovery(p.t.Context(), volume)
	if err != nil || !slices.EqualFunc(got.Checks, results, func(c api.RecoveryCheck, want string) bool { return c.Result == want }) {
		p.t.Fatalf("%+v, %v; want %q", got, err, results)
	}
}

// Each node of the cluster repairs one kind of fault, so at least two of them do not coordinate.
func TestRecoveryCheckRepairsTheRecord(t *testing.T) {
	o := sharedKey
	o.nodes = 3
	runLoneSite(t, o, func(t *testing.T, p *sitePair) {
		both := []*simBucket{p.bucket, p.addCurrentMirror("far")}
		old := map[*simBucket]simBackup{both[0]: both[0].siteRecords(), both[1]: both[1].siteRecords()}
		p.token(p.a, "driver")
		for i, harm := range []func(*simBucket){
			func(b *simBucket) { b.damageSiteRecords(t) },
			func(b *simBucket) { b.setSiteRecords(t, old[b]) },
			func(b *simBucket) { b.setSiteRecords(t, nil) },
		} {
			noError(t, p.a.client().MoveVolume(t.Context(), "v", api.MoveVolume{Node: p.a.nodes[i].name}))
			time.Sleep(recordDelay)
			sound := p.bucket.siteRecords()
			if p.wantChecked("v", api.RecoveryProved, api.RecoveryProved); !maps.EqualFunc(sound, p.bucket.siteRecords(), bytes.Equal) {
				t.Errorf("node %d has replaced a sound record", i)
			}
			for _, b := range both {
				harm(b)
			}
			p.wantChecked("v", api.RecoveryProved, api.RecoveryProved)
			for _, b := range both {
				if drill := p.drillBucket(b.raw()); len(drill.Obstacles) > 0 || drill.Tokens != 1 {
					t.Errorf("fault %d: %+v", i, drill)
				}
			}
		}
	})
}

func TestDamagedRecordIsReportedUntilItIsStored(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, backup := t.Context(), p.bucket.asDirectory(t)
		p.token(p.a, "driver")
		time.Sleep(recordDelay)
		p.bucket.damageSiteRecords(t)
		job := BucketCopy{From: p.bucket.asDirectory(t), To: backup}
		if err := CheckSiteRecords(ctx, job.From); !errors.Is(err, standby.ErrRecordDamaged) {
			t.Errorf("the inspection: %v", err)
		}
		if out, err := job.Run(ctx); err != nil || out.RecordError == "" || len(out.Volumes) != 1 {
			t.Errorf("the copy: %+v, %v", out, err)
		}
		noError(t, CheckSiteRecords(ctx, backup))

		p.a.link(p.bucket).intercept(func(op objectstore.Op, _ string) error {
			return either(op == objectstore.OpPut, objectstore.ErrFull, nil)
		})
		p.wantChecked("v", api.RecoveryFailed)
		p.wantProblem(p.a, api.ProblemRecoveryFailed, true)
		p.a.link(p.bucket).heal()
		p.wantChecked("v", api.RecoveryProved)

		p.bucket.damageSiteRecords(t)
		time.Sleep(62 * time.Minute) // without a command
		noError(t, standby.CheckRecords(ctx, p.bucket.raw()))
	})
}

func TestOutdatedRecordFailsTheDrillAndLosesNoVolume(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, a, far := t.Context(), p.a.client(), p.addCurrentMirror("far")
		old := p.bucket.siteRecords()
		for _, name := range []string{"young", "deleted", "purged"} {
			noError(t, errorOf(a.CloneVolume(ctx, "v", api.CloneVolume{Name: name})))
		}
		time.Sleep(recordDelay)
		noError(t, errorOf(a.WaitMirror(ctx, "far", api.WaitMirror{})))
		noError(t, a.DeleteVolume(ctx, "deleted", api.DeleteVolume{}))
		noError(t, a.DeleteVolume(ctx, "purged", api.DeleteVolume{Purge: true}))
		content, err := diskSum(ctx, a, "young")
		noError(t, err)
		neighbour := p.newSite("c", p.b.options)
		p.create(neighbour, "theirs", "")
		time.Sleep(2 * recordDelay)
		p.a.crash()
		if drill := p.drillBucket(far.raw()); len(drill.Obstacles) > 0 {
			t.Errorf("a mirror that still has a purged volume: %q", drill.Obstacles)
		}

		p.bucket.setSiteRecords(t, old)
		if drill := p.drillBucket(p.bucket.raw()); len(drill.Obstacles) != 1 || !strings.Contains(drill.Obstacles[0], "young") {
			t.Errorf("%+v", drill)
		}
		out, err := p.rebuild(p.b, api.RebuildSite{}, false)
		if err != nil || len(out.Volumes) != 2 || !strings.Contains(strings.Join(out.Warnings, "\n"), "revoking tokens") {
			t.Fatalf("%+v, %v", out, err)
		}
		noError(t, wantSum(ctx, p.b.client(), "young", keptDisk{content: content}))
	})
}

func TestKeyRotationCoversTheRecord(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		far, next := p.addCurrentMirror("far"), strings.Repeat("2", 64)
		p.a.setKeys(next, sharedKey.keys[0])
		p.a.link(far).cut(volumelog.SitePrefix)
		wantCode(t, errorOf(p.a.client().RotateKeys(t.Context())), api.CodeUnavailable, "old key")
		p.a.link(far).heal()
		noError(t, errorOf(p.a.client().RotateKeys(t.Context())))
		p.a.crash()
		p.b.setKeys(next)
		noError(t, errorOf(p.b.nodes[0].gateway().ReloadNodeKeys(t.Context())))
		for _, b := range []*simBucket{p.bucket, far} {
			if drill := p.drillBucket(b.raw()); len(drill.Obstacles) > 0 {
				t.Errorf("%+v", drill)
			}
		}
	})
}
