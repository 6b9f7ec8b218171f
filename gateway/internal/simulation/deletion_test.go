package simulation

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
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
