package sites

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Each node of the cluster repairs one kind of fault, so at least two of them do not coordinate.
func TestRecoveryCheckRepairsTheRecord(t *testing.T) {
	o := SharedKey
	o.Nodes = 3
	RunLoneSite(t, o, func(t *testing.T, p *SitePair) {
		both := []*SimBucket{p.Bucket, p.AddCurrentMirror("far")}
		old := map[*SimBucket]SimBackup{both[0]: both[0].SiteRecords(), both[1]: both[1].SiteRecords()}
		p.Token(p.A, "driver")
		for i, harm := range []func(*SimBucket){
			func(b *SimBucket) { b.DamageSiteRecords(t) },
			func(b *SimBucket) { b.SetSiteRecords(t, old[b]) },
			func(b *SimBucket) { b.SetSiteRecords(t, nil) },
		} {
			NoError(t, p.A.Client().MoveVolume(t.Context(), "v", api.MoveVolume{Node: p.A.Nodes[i].Name}))
			time.Sleep(RecordDelay)
			sound := p.Bucket.SiteRecords()
			if p.WantChecked("v", api.RecoveryProved, api.RecoveryProved); !maps.EqualFunc(sound, p.Bucket.SiteRecords(), bytes.Equal) {
				t.Errorf("node %d has replaced a sound record", i)
			}
			for _, b := range both {
				harm(b)
			}
			p.WantChecked("v", api.RecoveryProved, api.RecoveryProved)
			for _, b := range both {
				if drill := p.DrillBucket(b.Raw()); len(drill.Obstacles) > 0 || drill.Tokens != 1 {
					t.Errorf("fault %d: %+v", i, drill)
				}
			}
		}
	})
}

func TestDamagedRecordIsReportedUntilItIsStored(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, backup := t.Context(), p.Bucket.AsDirectory(t)
		p.Token(p.A, "driver")
		time.Sleep(RecordDelay)
		p.Bucket.DamageSiteRecords(t)
		job := gateway.BucketCopy{From: p.Bucket.AsDirectory(t), To: backup}
		if err := gateway.CheckSiteRecords(ctx, job.From); !errors.Is(err, standby.ErrRecordDamaged) {
			t.Errorf("the inspection: %v", err)
		}
		if out, err := job.Run(ctx); err != nil || out.RecordError == "" || len(out.Volumes) != 1 {
			t.Errorf("the copy: %+v, %v", out, err)
		}
		NoError(t, gateway.CheckSiteRecords(ctx, backup))

		p.A.Link(p.Bucket).Intercept(func(op objectstore.Op, _ string) error {
			return Either(op == objectstore.OpPut, objectstore.ErrFull, nil)
		})
		p.WantChecked("v", api.RecoveryFailed)
		p.WantProblem(p.A, api.ProblemRecoveryFailed, true)
		p.A.Link(p.Bucket).Heal()
		p.WantChecked("v", api.RecoveryProved)

		p.Bucket.DamageSiteRecords(t)
		time.Sleep(62 * time.Minute) // without a command
		NoError(t, standby.CheckRecords(ctx, p.Bucket.Raw()))
	})
}

func TestOutdatedRecordFailsTheDrillAndLosesNoVolume(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, a, far := t.Context(), p.A.Client(), p.AddCurrentMirror("far")
		old := p.Bucket.SiteRecords()
		for _, name := range []string{"young", "deleted", "purged"} {
			NoError(t, ErrorOf(a.CloneVolume(ctx, "v", api.CloneVolume{Name: name})))
		}
		time.Sleep(RecordDelay)
		NoError(t, ErrorOf(a.WaitMirror(ctx, "far", api.WaitMirror{})))
		NoError(t, a.DeleteVolume(ctx, "deleted", api.DeleteVolume{}))
		NoError(t, a.DeleteVolume(ctx, "purged", api.DeleteVolume{Purge: true}))
		content, err := DiskSum(ctx, a, "young")
		NoError(t, err)
		neighbour := p.NewSite("c", p.B.Options)
		p.Create(neighbour, "theirs", "")
		time.Sleep(2 * RecordDelay)
		p.A.Crash()
		if drill := p.DrillBucket(far.Raw()); len(drill.Obstacles) > 0 {
			t.Errorf("a mirror that still has a purged volume: %q", drill.Obstacles)
		}

		p.Bucket.SetSiteRecords(t, old)
		if drill := p.DrillBucket(p.Bucket.Raw()); len(drill.Obstacles) != 1 || !strings.Contains(drill.Obstacles[0], "young") {
			t.Errorf("%+v", drill)
		}
		out, err := p.Rebuild(p.B, api.RebuildSite{}, false)
		if err != nil || len(out.Volumes) != 2 || !strings.Contains(strings.Join(out.Warnings, "\n"), "revoking tokens") {
			t.Fatalf("%+v, %v", out, err)
		}
		NoError(t, WantSum(ctx, p.B.Client(), "young", KeptDisk{Content: content}))
	})
}

func TestKeyRotationCoversTheRecord(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		far, next := p.AddCurrentMirror("far"), strings.Repeat("2", 64)
		p.A.SetKeys(next, SharedKey.Keys[0])
		p.A.Link(far).Cut(volumelog.SitePrefix)
		WantCode(t, ErrorOf(p.A.Client().RotateKeys(t.Context())), api.CodeUnavailable, "old key")
		p.A.Link(far).Heal()
		NoError(t, ErrorOf(p.A.Client().RotateKeys(t.Context())))
		p.A.Crash()
		p.B.SetKeys(next)
		NoError(t, ErrorOf(p.B.Nodes[0].Gateway().ReloadNodeKeys(t.Context())))
		for _, b := range []*SimBucket{p.Bucket, far} {
			if drill := p.DrillBucket(b.Raw()); len(drill.Obstacles) > 0 {
				t.Errorf("%+v", drill)
			}
		}
	})
}
