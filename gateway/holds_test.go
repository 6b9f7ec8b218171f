package gateway

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// spare creates an unmapped volume with snapshot s at site a, and returns its UUID.
func (p *sitePair) spare(name string) string {
	v, err := p.a.client().CreateVolume(p.t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Encrypt: p.a.options.keys != nil})
	noError(p.t, err)
	noError(p.t, errorOf(p.a.client().CreateSnapshot(p.t.Context(), name, api.CreateSnapshot{Name: "s"})))
	return v.UUID
}

func (p *sitePair) upload(id string) {
	noError(p.t, errorOf(p.a.client().WaitVolume(p.t.Context(), id, api.WaitVolume{Level: "object"})))
}

func (p *sitePair) wantPurged(id string, want bool) {
	p.t.Helper()
	_, err := volumelog.Inspect(p.t.Context(), p.bucket.raw(), uuid.MustParse(id), false)
	if want && !errors.Is(err, volumelog.ErrPurged) || !want && err != nil {
		p.t.Fatalf("volume %s: %v, want purged: %v", id, err, want)
	}
}

// The site is lost when its volumes' logs have changes that its published configuration lacks.
func TestPromotionTakesHoldsFromTheLog(t *testing.T) {
	for _, o := range []siteOptions{sharedKey, {nodes: 3}, {level: 4}} {
		runPair(t, o, func(t *testing.T, p *sitePair) {
			ctx, a := t.Context(), p.a.client()
			undeleted, protected, retained, unwanted := p.spare("u"), p.spare("p"), p.spare("r"), p.spare("x")
			all := []string{undeleted, protected, retained, unwanted}
			for _, id := range all {
				noError(t, a.DeleteVolume(ctx, id, purgeAfter(time.Minute)))
			}
			time.Sleep(10 * time.Second)
			p.a.link(p.bucket).intercept(func(_ objectstore.Op, key string) error {
				if strings.HasPrefix(key, "site/") {
					return objectstore.ErrDenied
				}
				return nil
			})
			noError(t, errorOf(a.UndeleteVolume(ctx, undeleted, api.UndeleteVolume{As: "back"})))
			noError(t, errorOf(a.ProtectVolume(ctx, protected)))
			noError(t, errorOf(a.ChangeSnapshot(ctx, retained, "s", api.ChangeSnapshot{Retain: new(true)})))
			for _, id := range all {
				p.upload(id)
			}
			p.a.crash()
			promoted := p.promote(p.b, api.PromoteSite{})
			p.b.crash()
			noError(t, p.b.start())
			time.Sleep(16 * time.Minute) // beyond the next countdown
			for _, id := range all {
				p.wantPurged(id, false)
			}
			b, confirm := p.b.client(), api.AcknowledgeProblem{Volumes: []string{unwanted, "v"}}
			wantCode(t, b.AcknowledgeProblem(ctx, "purge_suspended", confirm), api.CodeConflict, "nothing was acknowledged")
			if confirm.Volumes = confirm.Volumes[:1]; o.level != 4 { // there only the operator knows of the holds
				confirm.Volumes = nil
				wantText(t, promoted.Warnings, "volume back had been undeleted")
				if v, err := b.Volume(ctx, "back"); v.LostWrites == nil {
					t.Fatalf("its possible loss is not reported: %v", err)
				}
			}
			noError(t, b.AcknowledgeProblem(ctx, "purge_suspended", confirm))
			time.Sleep(30 * time.Second)
			for _, id := range all {
				p.wantPurged(id, id == unwanted)
			}
			p.wantProblem(p.b, api.ProblemPurgeSuspended, o.level == 4)
		})
	}
}

func TestRestoreBringsHolds(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runPair(t, siteOptions{level: 4}, func(t *testing.T, p *sitePair) {
			ctx, a, id := t.Context(), p.a.client(), p.spare("held")
			noError(t, errorOf(a.ProtectVolume(ctx, id)))
			noError(t, errorOf(a.ChangeSnapshot(ctx, id, "s", api.ChangeSnapshot{Retain: new(true), Set: map[string]string{"k": "v"}})))
			noError(t, errorOf(a.FinalizeUpgrade(ctx))) // which stores the holds that exist
			time.Sleep(5 * time.Second)
			export, err := a.ExportConfig(ctx, api.ExportConfig{})
			noError(t, err)
			p.a.crash()

			site := p.newSite("c", siteOptions{bucket: p.bucket, nodes: nodes})
			c, purge := site.client(), api.DeleteVolume{Purge: true}
			noError(t, errorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: p.bucket.url, Volume: id, Force: true})))
			wantCode(t, c.DeleteVolume(ctx, id, purge), api.CodeConflict, "protected")
			noError(t, errorOf(c.UnprotectVolume(ctx, id)))
			wantCode(t, c.DeleteVolume(ctx, id, purge), api.CodeConflict, "retained")
			noError(t, errorOf(c.ImportConfig(ctx, api.ImportConfig{Export: export, SkipMissing: true})))
			if infos := site.nodes[0].gateway().catalog.State().SnapshotInfos; len(infos) != 1 || !infos[0].Retain || infos[0].Labels["k"] != "v" {
				t.Fatalf("after the import: %+v", infos)
			}
			site.link(p.bucket).intercept(refuseUploads)
			noError(t, errorOf(c.UnprotectVolume(ctx, id)))
			noError(t, c.DeleteSnapshot(ctx, id, "s"))
			time.AfterFunc(time.Second, site.link(p.bucket).heal) // for the fence
			if err := c.DeleteVolume(ctx, id, purge); err != nil {
				wantCode(t, err, api.CodeUnavailable, "keeps retrying")
			}
			p.wantPurged(id, true)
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
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, a, held, lifted := t.Context(), p.a.client(), p.spare("held"), p.spare("lifted")
		noError(t, errorOf(a.ChangeSnapshot(ctx, held, "s", api.ChangeSnapshot{Retain: new(true)})))
		noError(t, errorOf(a.ProtectVolume(ctx, lifted)))
		p.upload(held)
		p.upload(lifted)
		if _, err := volumelog.PurgeDeleted(ctx, p.bucket.raw(), uuid.MustParse(lifted), false); !errors.Is(err, volumelog.ErrInUse) || !errors.Is(err, volumelog.ErrHeld) {
			t.Fatalf("the refusal must name all that force would override: %v", err)
		}
		if table, err := volumelog.ReadSnapshotTable(ctx, p.bucket.raw(), uuid.MustParse(held), nil); strings.Join(holdsOf(table), " ") != "retained_snapshots" {
			t.Fatalf("%+v, %v", table, err)
		}
		noError(t, a.DeleteVolume(ctx, held, api.DeleteVolume{Lost: true}))
		noError(t, errorOf(a.UnprotectVolume(ctx, lifted)))
		noError(t, a.DeleteVolume(ctx, lifted, api.DeleteVolume{}))
		noError(t, errorOf(volumelog.PurgeDeleted(ctx, p.bucket.raw(), uuid.MustParse(lifted), false)))
		for _, force := range []bool{false, true} {
			if _, err := volumelog.PurgeDeleted(ctx, p.bucket.raw(), uuid.MustParse(held), force); errors.Is(err, volumelog.ErrHeld) == force {
				t.Fatalf("force %v: %v", force, err)
			}
			p.wantPurged(held, force)
		}
	})
}

func TestTimedPurgeNeedsItsDeletionInTheBucket(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		id := p.spare("old")
		p.upload(id)
		p.a.link(p.bucket).intercept(refuseUploads)
		noError(t, p.a.client().DeleteVolume(t.Context(), id, purgeAfter(time.Second)))
		time.Sleep(time.Minute)
		p.wantPurged(id, false)
		p.a.crash()
		p.a.link(p.bucket).heal()
		noError(t, p.a.start())
		time.Sleep(time.Minute)
		p.wantPurged(id, true)
	})
}

func TestPurgedVolumeIsNotAdvisedToRestore(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		ctx, id := t.Context(), p.spare("old")
		p.upload(id)
		noError(t, errorOf(volumelog.PurgeDeleted(ctx, p.bucket.raw(), uuid.MustParse(id), true)))
		_, _ = p.a.client().WaitVolume(ctx, id, api.WaitVolume{Level: "object"}) // finds the purge
		if v, err := p.a.client().Volume(ctx, id); !strings.Contains(v.Reason, "cannot restore it") {
			t.Errorf("%q, %v", v.Reason, err)
		}
	})
}
