package simulation

import (
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func (t simTurn) hasMirror() bool { return len(t.site.state.Mirrors) > 0 }

// mirror returns the site's newest mirror.
func (t simTurn) mirror() catalog.Mirror {
	return slices.MaxFunc(t.site.state.Mirrors, func(x, y catalog.Mirror) int { return x.Created.Compare(y.Created) })
}

// home returns the bucket of the site's first volume.
func (t simTurn) home() *modelBucket {
	if t.hasVolumes() {
		return t.site.copies[0].bucket
	}
	return t.site.configured
}

func (t simTurn) copiesIn(b *modelBucket) []*modelCopy {
	return Those(t.site.copies, func(c *modelCopy) bool { return c.bucket == b })
}

// mirrorRate returns a limit at the sites that can store one, and otherwise nil.
func (t simTurn) mirrorRate(bytesPerSecond int64) *int64 {
	return Either(t.site.state.RequireLevel6("a rate") == nil, &bytesPerSecond, nil)
}

func mirrorActions() []simAction {
	return []simAction{
		{"addMirror", themeMirror, func(t simTurn) float64 {
			if !t.hasVolumes() || t.hasMirror() && !t.mirror().Switched {
				return 0.02
			}
			return Either(t.home().index == 0, 10, 0.5)
		}, func(t simTurn) {
			r := api.AddMirror{Name: t.newName("mirror"), Source: t.home().url, URL: t.otherBucket(t.home()).url, Force: t.chance(0.3)}
			r.DeleteAfterSeconds, r.MaxBytesPerSecond = new(t.delay().Seconds()), t.mirrorRate(1<<20)
			t.did(ErrorOf(t.api.AddMirror(t.ctx, r)), r)
		}},
		{"changeMirror", themeMirror, when(simTurn.hasMirror, 0.1, 0), func(t simTurn) {
			r := api.ChangeMirror{DeleteAfterSeconds: new(t.delay().Seconds()), MaxBytesPerSecond: t.mirrorRate(64 << 10)}
			t.did(ErrorOf(t.api.ChangeMirror(t.ctx, t.mirror().Name, r)), r)
		}},
		{"removeMirror", themeMirror, when(simTurn.hasMirror, 0.1, 0), func(t simTurn) { t.did(t.api.RemoveMirror(t.ctx, t.mirror().Name)) }},
		{"waitMirror", themeMirror, when(simTurn.hasMirror, 1.5, 0), func(t simTurn) { t.waitMirror(t.chance(0.2)) }},
		{"switchToMirror", themeMirror, func(t simTurn) float64 {
			if !t.hasMirror() {
				return 0
			}
			return Either(t.site.impaired() || t.home().rolledBack, 0.7, 0.1) * t.unfinishedBoost()
		}, simTurn.switchToMirror},
		{"repointBucket", themeMirror, func(t simTurn) float64 { return Either(t.hasVolumes(), 0.1, 0) * t.unfinishedBoost() }, func(t simTurn) {
			if t.hasMirror() && t.chance(0.8) { // which leaves a copy of the bucket
				t.as("removeMirror").did(t.api.RemoveMirror(t.ctx, t.mirror().Name))
			}
			r := api.RepointBucket{From: t.home().url, To: t.otherBucket(t.home()).url, Verify: t.chance(0.5)}
			r.Force = t.seed%3 != 0
			defer t.noteFences(t.bucketAt(r.To))()
			result, err := t.api.RepointBucket(t.ctx, r)
			t.did(err, r)
			t.checkLeftOut(t.home(), result.Warnings, err)
		}},
	}
}

func (t simTurn) waitMirror(verify bool) {
	m, r := t.mirror(), api.WaitMirror{Verify: verify, TimeoutSeconds: 10}
	if !t.did(ErrorOf(t.api.WaitMirror(t.ctx, m.Name, r)), m.Name, r) {
		return
	}
	b := t.bucketAt(m.URL)
	for _, c := range t.copiesIn(t.bucketAt(m.Source)) {
		if !c.leaving && !c.lossAccepted {
			c.in(b).damaged = c.in(b).damaged && (c.mayFail() || c.hasIntruder(b))
			t.checkClaim(mirrorWait, c, b)
		}
	}
}

func (t simTurn) switchToMirror() {
	m, r := t.mirror(), api.SwitchToMirror{AllowLoss: t.chance(0.3)}
	b := t.bucketAt(m.URL)
	for _, c := range t.copiesIn(t.bucketAt(m.Source)) {
		trial := t.checkStored(c.modelVolume, b)
		lacksSnapshot := slices.ContainsFunc(c.kept, func(x *modelSnapshot) bool { return !slices.Contains(c.in(b).snapshots, x) })
		if r.AllowLoss && (trial.err != nil || !slices.Equal(c.content, modelImages{trial.content}) || lacksSnapshot) {
			c.damage(b)
			c.damaged = true
		}
	}
	defer t.noteFences(b)()
	result, err := t.api.SwitchToMirror(t.ctx, m.Name, r)
	t.did(err, m.Name, r, result)
	t.checkLeftOut(t.bucketAt(m.Source), result.Warnings, err)
}

// noteFences finds the takeovers that a move copies to its destination, even if it then fails.
func (t simTurn) noteFences(to *modelBucket) (after func()) {
	lineages := func() (all []uint64) {
		for _, c := range t.site.copies {
			h, _ := volumelog.Newest(t.t.Context(), to.shared.Raw(), uuid.MustParse(c.id))
			all = append(all, cmp.Or(h, new(volumelog.Header)).Generation/volumelog.LineageStride)
		}
		return all
	}
	before := lineages()
	return func() {
		for i, now := range lineages() {
			if now > before[i] {
				t.site.copies[i].fenceOthers(t.site, to)
			}
		}
	}
}
