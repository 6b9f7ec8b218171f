package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func deletionActions() []simAction {
	isSuspect := func(t simTurn) bool { return t.c.fenced || t.c.damaged || len(t.c.copies) > 1 && !t.publishes() }
	isForked := func(t simTurn) bool { return t.hasMirror() && t.c.contested[t.otherBucket(t.c.bucket).index] }
	isJustBack := func(t simTurn) bool {
		n := len(t.c.copies)
		return t.c.unread && n > 1 && t.c.copies[n-2].site == t.site && t.hasMirror() && t.mirror().Source == t.c.bucket.url
	}
	return []simAction{
		{"deleteVolume", themeOutages, when(simTurn.mayStrand, 0.15, 0), stranded(func(t simTurn) { t.delete(api.DeleteVolume{Purge: t.chance(0.7)}) })},
		{"revertVolume", themeOutages, atLevel6(when(func(t simTurn) bool { return t.mayStrand() && t.hasPast() }, 0.3, 0)), stranded(simTurn.revertVolume)},
		{"flattenVolume", themeOutages, when(func(t simTurn) bool { return t.mayStrand() && t.c.listed.Origin != nil }, 0.3, 0), stranded(func(t simTurn) {
			t.did(ErrorOf(t.api.FlattenVolume(t.ctx, t.c.id)))
		})},
		{"deleteVolume", themeRestore, when(isJustBack, 12, 0), func(t simTurn) { t.delete(api.DeleteVolume{Purge: true}) }},
		{"deleteVolume", themeMirror, when(isForked, 1.5, 0), func(t simTurn) { t.delete(api.DeleteVolume{Purge: true}) }},
		{"deleteVolume", themeDeletion, when(isSuspect, 5, 0.8), func(t simTurn) {
			t.delete(oneOf(t.simulation, []api.DeleteVolume{{}, {Purge: true}, {Purge: true}, {Lost: true}, {Lost: true}}...))
		}},
		{"deleteVolume", themeTrash, when(simTurn.isLive, 1.5, 0.1), func(t simTurn) {
			t.delete(api.DeleteVolume{PurgeAfterSeconds: new(t.delay().Seconds())})
		}},
		{"undeleteVolume", themeTrash, when(simTurn.isLive, 0.05, 2), func(t simTurn) {
			if t.did(ErrorOf(t.api.UndeleteVolume(t.ctx, t.c.id, api.UndeleteVolume{}))) {
				t.c.purgeAt = time.Time{}
			}
		}},
		{"protectVolume", themeTrash, func(t simTurn) float64 {
			return Either(t.isLive() || t.c.listed.Protected, 0.3, Either(t.publishes(), 5, 1.5))
		}, func(t simTurn) {
			if t.did(ErrorOf(t.api.ProtectVolume(t.ctx, t.c.id))) {
				t.c.protected = true
			}
		}},
		{"unprotectVolume", themeTrash, when(func(t simTurn) bool { return t.c.listed.Protected }, 0.5, 0.05), func(t simTurn) {
			err := ErrorOf(t.api.UnprotectVolume(t.ctx, t.c.id))
			t.did(err)
			t.c.protected = t.c.protected && WasRefused(err)
		}},
	}
}

func (t simTurn) delete(r api.DeleteVolume) {
	if t.chance(0.9) {
		t.as("unmapLUN").unmap()
	}
	c, began := t.c, time.Now()
	err := t.api.DeleteVolume(t.ctx, c.id, r)
	done := t.did(err, r)
	switch {
	case WasRefused(err):
	case r.PurgeAfterSeconds != nil:
		if at := began.Add(time.Duration(*r.PurgeAfterSeconds) * time.Second); c.purgeAt.IsZero() || at.Before(c.purgeAt) {
			c.purgeAt = at
		}
	case c.protected || c.held() && !r.Lost:
		if done {
			t.failf("%s was deleted, although it was held", c)
		}
	default:
		if done && !r.Purge && !r.Lost && !c.fenced {
			t.checkUploaded(c)
		}
		c.leaving, c.purging = true, c.purging || r.Purge
	}
}

func (t simTurn) mayStrand() bool { return t.isLive() && !t.site.impaired() }

// stranded returns a command during which an outage of the volume's bucket begins.
func stranded(command func(simTurn)) func(simTurn) {
	return func(t simTurn) {
		link, after := t.site.Link(t.c.bucket.shared), t.soon()
		t.site.outages = append(t.site.outages, t.c.bucket)
		t.tracef("%s: an outage of %s will begin in %s", t.site.Name, t.c.bucket.name, after)
		cut := time.AfterFunc(after, func() { link.Cut("") })
		if command(t); cut.Stop() {
			link.Cut("")
		}
	}
}

// hasUnfinished reports whether an import, a deletion or a revert is unfinished at the site.
func (t simTurn) hasUnfinished() bool {
	return slices.ContainsFunc(t.site.state.Volumes, func(v catalog.Volume) bool { return v.Importing() || v.Deleting != nil || v.Reverting })
}

// unfinishedBoost makes the commands on the whole site meet unfinished operations.
func (t simTurn) unfinishedBoost() float64 { return Either(t.hasUnfinished(), 8.0, 1) }
