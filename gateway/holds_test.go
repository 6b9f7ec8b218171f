package gateway_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The site is lost when its volumes' logs have changes that its published configuration lacks.
func TestPromotionTakesHoldsFromTheLog(t *testing.T) {
	for _, o := range []SiteOptions{SharedKey, {Nodes: 3}, {Level: 4}} {
		RunPair(t, o, func(t *testing.T, p *SitePair) {
			ctx, a := t.Context(), p.A.Client()
			undeleted, protected, retained, unwanted := p.Spare("u"), p.Spare("p"), p.Spare("r"), p.Spare("x")
			all := []string{undeleted, protected, retained, unwanted}
			for _, id := range all {
				NoError(t, a.DeleteVolume(ctx, id, PurgeAfter(time.Minute)))
			}
			time.Sleep(10 * time.Second)
			p.A.Link(p.Bucket).Intercept(func(_ objectstore.Op, key string) error {
				if strings.HasPrefix(key, "site/") {
					return objectstore.ErrDenied
				}
				return nil
			})
			NoError(t, ErrorOf(a.UndeleteVolume(ctx, undeleted, api.UndeleteVolume{As: "back"})))
			NoError(t, ErrorOf(a.ProtectVolume(ctx, protected)))
			NoError(t, ErrorOf(a.ChangeSnapshot(ctx, retained, "s", api.ChangeSnapshot{Retain: new(true)})))
			for _, id := range all {
				p.Upload(id)
			}
			p.A.Crash()
			promoted := p.Promote(p.B, api.PromoteSite{})
			p.B.Crash()
			NoError(t, p.B.Start())
			time.Sleep(16 * time.Minute) // beyond the next countdown
			for _, id := range all {
				p.WantPurged(id, false)
			}
			b, confirm := p.B.Client(), api.AcknowledgeProblem{Volumes: []string{unwanted, "v"}}
			WantCode(t, b.AcknowledgeProblem(ctx, "purge_suspended", confirm), api.CodeConflict, "nothing was acknowledged")
			if confirm.Volumes = confirm.Volumes[:1]; o.Level != 4 { // there only the operator knows of the holds
				confirm.Volumes = nil
				WantText(t, promoted.Warnings, "volume back had been undeleted")
				if v, err := b.Volume(ctx, "back"); v.LostWrites == nil {
					t.Fatalf("its possible loss is not reported: %v", err)
				}
			}
			NoError(t, b.AcknowledgeProblem(ctx, "purge_suspended", confirm))
			time.Sleep(30 * time.Second)
			for _, id := range all {
				p.WantPurged(id, id == unwanted)
			}
			p.WantProblem(p.B, api.ProblemPurgeSuspended, o.Level == 4)
		})
	}
}

func TestRestoreBringsHolds(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunPair(t, SiteOptions{Level: 4}, func(t *testing.T, p *SitePair) {
			ctx, a, id := t.Context(), p.A.Client(), p.Spare("held")
			NoError(t, ErrorOf(a.ProtectVolume(ctx, id)))
			NoError(t, ErrorOf(a.ChangeSnapshot(ctx, id, "s", api.ChangeSnapshot{Retain: new(true), Set: map[string]string{"k": "v"}})))
			NoError(t, ErrorOf(a.FinalizeUpgrade(ctx))) // which stores the holds that exist
			time.Sleep(5 * time.Second)
			export, err := a.ExportConfig(ctx, api.ExportConfig{})
			NoError(t, err)
			p.A.Crash()

			site := p.NewSite("c", SiteOptions{Bucket: p.Bucket, Nodes: nodes})
			c, purge := site.Client(), api.DeleteVolume{Purge: true}
			NoError(t, ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: id, Force: true})))
			WantCode(t, c.DeleteVolume(ctx, id, purge), api.CodeConflict, "protected")
			NoError(t, ErrorOf(c.UnprotectVolume(ctx, id)))
			WantCode(t, c.DeleteVolume(ctx, id, purge), api.CodeConflict, "retained")
			NoError(t, ErrorOf(c.ImportConfig(ctx, api.ImportConfig{Export: export, SkipMissing: true})))
			if infos := site.Nodes[0].Gateway().Parts.Catalog.State().SnapshotInfos; len(infos) != 1 || !infos[0].Retain || infos[0].Labels["k"] != "v" {
				t.Fatalf("after the import: %+v", infos)
			}
			site.Link(p.Bucket).Intercept(refuseUploads)
			NoError(t, ErrorOf(c.UnprotectVolume(ctx, id)))
			NoError(t, c.DeleteSnapshot(ctx, id, "s"))
			time.AfterFunc(time.Second, site.Link(p.Bucket).Heal) // for the fence
			if err := c.DeleteVolume(ctx, id, purge); err != nil {
				WantCode(t, err, api.CodeUnavailable, "keeps retrying")
			}
			p.WantPurged(id, true)
		})
	}
}

// refuseUploads lets only the first object of an epoch into a log. A purge begins with such a key.
func refuseUploads(op objectstore.Op, key string) error {
	first := volumelog.LogKey(uuid.Nil, volumelog.Position{Epoch: 1})
	if op == objectstore.OpPut && strings.Contains(key, "/log/") && !strings.HasSuffix(key, first[strings.LastIndex(first, "/"):]) {
		return objectstore.ErrFull
	}
	return nil
}

func TestPurgeWithoutAGatewayReadsHolds(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, a, held, lifted := t.Context(), p.A.Client(), p.Spare("held"), p.Spare("lifted")
		NoError(t, ErrorOf(a.ChangeSnapshot(ctx, held, "s", api.ChangeSnapshot{Retain: new(true)})))
		NoError(t, ErrorOf(a.ProtectVolume(ctx, lifted)))
		p.Upload(held)
		p.Upload(lifted)
		if _, err := volumelog.PurgeDeleted(ctx, p.Bucket.Raw(), uuid.MustParse(lifted), false); !errors.Is(err, volumelog.ErrInUse) || !errors.Is(err, volumelog.ErrHeld) {
			t.Fatalf("the refusal must name all that force would override: %v", err)
		}
		if table, err := volumelog.ReadSnapshotTable(ctx, p.Bucket.Raw(), uuid.MustParse(held), nil); strings.Join(gateway.HoldsOf(table), " ") != "retained_snapshots" {
			t.Fatalf("%+v, %v", table, err)
		}
		NoError(t, a.DeleteVolume(ctx, held, api.DeleteVolume{Lost: true}))
		NoError(t, ErrorOf(a.UnprotectVolume(ctx, lifted)))
		NoError(t, a.DeleteVolume(ctx, lifted, api.DeleteVolume{}))
		NoError(t, ErrorOf(volumelog.PurgeDeleted(ctx, p.Bucket.Raw(), uuid.MustParse(lifted), false)))
		for _, force := range []bool{false, true} {
			if _, err := volumelog.PurgeDeleted(ctx, p.Bucket.Raw(), uuid.MustParse(held), force); errors.Is(err, volumelog.ErrHeld) == force {
				t.Fatalf("force %v: %v", force, err)
			}
			p.WantPurged(held, force)
		}
	})
}

func TestTimedPurgeNeedsItsDeletionInTheBucket(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		id := p.Spare("old")
		p.Upload(id)
		p.A.Link(p.Bucket).Intercept(refuseUploads)
		NoError(t, p.A.Client().DeleteVolume(t.Context(), id, PurgeAfter(time.Second)))
		time.Sleep(time.Minute)
		p.WantPurged(id, false)
		p.A.Crash()
		p.A.Link(p.Bucket).Heal()
		NoError(t, p.A.Start())
		time.Sleep(time.Minute)
		p.WantPurged(id, true)
	})
}

func TestPurgedVolumeIsNotAdvisedToRestore(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		ctx, id := t.Context(), p.Spare("old")
		p.Upload(id)
		NoError(t, ErrorOf(volumelog.PurgeDeleted(ctx, p.Bucket.Raw(), uuid.MustParse(id), true)))
		_, _ = p.A.Client().WaitVolume(ctx, id, api.WaitVolume{Level: "object"}) // finds the purge
		if v, err := p.A.Client().Volume(ctx, id); !strings.Contains(v.Reason, "cannot restore it") {
			t.Errorf("%q, %v", v.Reason, err)
		}
	})
}
