package simulation

import (
	"bytes"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func (t simTurn) hasVolumes() bool { return len(t.site.copies) > 0 }

func (t simTurn) isLive() bool { return t.c.listed.Trash == nil }

func (t simTurn) isDamaged() bool { return t.c.damaged }

// room is the weight of a new volume. Few volumes make actions meet.
func (t simTurn) room() float64 {
	switch n := len(t.site.copies); {
	case len(t.volumes) == 0, n > 0 && n == len(t.firstImports()) && len(t.volumes) == 1:
		return Either(t.site == t.sites[0], 100.0, 0)
	case n == 0:
		return Either(t.site == t.lastSite && !t.follows(), 1, 0.05)
	default:
		return 4 / float64(n*n*n)
	}
}

func creationActions() []simAction {
	return []simAction{
		{"createVolume", themeData, simTurn.room, func(t simTurn) {
			r := t.newVolume()
			v, err := t.api.CreateVolume(t.ctx, r)
			if err == nil && t.recommended && !v.Encoding.Encrypted {
				t.t.Errorf("volume %s is not encrypted despite encryption.default", r.Name)
			}
			t.did(err, r)
			t.expectNew(r.Name, r.Protected, modelImages{{}}, err)
		}},
		{"importImage", themeData, func(t simTurn) float64 { return t.room() / 3 }, func(t simTurn) {
			r := api.ImportImage{Volume: t.newVolume(), Format: diskimage.Raw, Length: ModelBlock}
			err := ErrorOf(t.api.ImportImage(t.ctx, r, bytes.NewReader(StampedBlock(t.serial))))
			t.did(err, r.Volume)
			t.expectNew(r.Volume.Name, r.Volume.Protected, Either(err == nil, modelImages{{t.serial}}, modelImages{{t.serial}, {}}), err)
			t.site.arrivals[len(t.site.arrivals)-1].imported = modelImages{{t.serial}}
		}},
		{"beginImport", themeData, atLevel6(func(t simTurn) float64 { return t.room() / 4 }), simTurn.importInPasses},
		{"beginImport", themeData, atLevel6(simTurn.interruptionWeight), simTurn.interruptImport},
		{"restoreVolume", themeRestore, simTurn.restoreWeight, simTurn.restoreAny},
		{"restoreVolume", themeClones, when(func(t simTurn) bool { return len(t.mirroredClones()) > 0 }, 0.5, 0), func(t simTurn) {
			v := oneOf(t.simulation, t.mirroredClones()...)
			_ = t.restore(v, t.otherBucket(v.copies[0].bucket), api.RestoreVolume{Force: true})
		}},
	}
}

func (t simTurn) newVolume() api.CreateVolume {
	r := api.CreateVolume{
		Name: t.newName("vol"), SizeBytes: 1 << 20, BlockSize: ModelBlock, Flush: Either(t.chance(0.3), "object", ""),
		Encrypt: !t.recommended && len(t.masterKeys) > 0 && t.chance(0.7), // the recommended site encrypts by default
	}
	r.Cache, r.HistorySeconds, r.Protected = t.firstSettings()
	return r
}

func (t simTurn) firstSettings() (cache string, history float64, protected bool) {
	return Either(t.chance(0.1), api.CachePinned, ""), Either(t.chance(0.1), 60.0, 0), t.chance(0.1)
}

func (t simTurn) absentVolumes() []*modelVolume {
	return Those(t.volumes, func(v *modelVolume) bool { return t.site.copyOf(v.id) == nil })
}

// mirroredClones returns the clones of other sites that have a mirror, and were never restored.
func (t simTurn) mirroredClones() []*modelVolume {
	return Those(t.absentVolumes(), func(v *modelVolume) bool {
		return v.parent != nil && len(v.copies) == 1 && !v.copies[0].gone && simTurn{site: v.copies[0].site}.hasMirror()
	})
}

// restoreWeight prefers a volume that the site has just lost. Any other restore is a test or a mistake.
func (t simTurn) restoreWeight() float64 {
	if len(t.absentVolumes()) == 0 {
		return 0
	}
	last := t.lastVolume.copies[len(t.lastVolume.copies)-1]
	return Either(last.gone && last.site == t.site && t.site == t.lastSite && !t.follows(), 10, 0.6)
}

func (t simTurn) restoreAny() {
	v := t.lastVolume
	if t.site.copyOf(v.id) != nil || t.chance(0.2) {
		v = oneOf(t.simulation, t.absentVolumes()...)
	}
	b := oneOf(t.simulation, t.buckets[:]...)
	if t.checkStored(v, b).err != nil && t.chance(0.8) {
		b = t.otherBucket(b)
	}
	_ = t.restore(v, b, api.RestoreVolume{AllowLoss: t.chance(0.2), NewIdentity: t.chance(0.1), Force: t.chance(0.85)})
}

func (t simTurn) restore(v *modelVolume, b *modelBucket, r api.RestoreVolume) error {
	a := t.expectFrom(b, v)
	r.From, r.Volume, r.As = b.url, v.id, v.name
	err := ErrorOf(t.api.RestoreVolume(t.ctx, r))
	a.announced = t.did(err, r)
	if !WasRefused(err) {
		v.fenceOthers(t.site, b)
		if r.AllowLoss && v.in(b).floor == nil {
			v.damage(b)
			v.mayPrecedeImport()
			a.content, a.damaged, v.lossAccepted = v.states, true, true
		}
	}
	return err
}

func volumeActions() []simAction {
	return []simAction{
		{"read", themeData, constantly(1.5), func(t simTurn) {
			t.did(nil)
			t.checkCopy(t.c)
		}},
		{"waitVolume", themeData, when(simTurn.isLive, 2, 0.2), simTurn.waitVolume},
		{"collectVolume", themeData, constantly(1), func(t simTurn) {
			scope := oneOf(t.simulation, "", "all", "off")
			t.did(ErrorOf(t.api.CollectVolume(t.ctx, t.c.id, api.CollectVolume{GraceSeconds: new(0.0), Wait: true, Defragment: scope})))
		}},
		{"changeVolume", themeData, constantly(0.7), func(t simTurn) {
			r := oneOf(t.simulation, []api.ChangeVolume{
				{SizeBytes: new(t.c.listed.SizeBytes + 1<<20)}, {Flush: new("object")}, {Compress: new(t.chance(0.5))},
				{Cache: new(api.CachePinned)}, {RecoveryPointSeconds: new(1.0)},
				{HistorySeconds: new(0.0)}, {HistorySeconds: new(60.0)}, {HistorySeconds: new(3600.0)},
			}...)
			t.did(ErrorOf(t.api.ChangeVolume(t.ctx, t.c.id, r)), r)
		}},
		{"verifyVolume", themeData, when(simTurn.isDamaged, 1, 0.2), simTurn.verify},
		{"checkRecovery", themeData, constantly(1), simTurn.checkRecovery},
		{"repairVolume", themeData, when(simTurn.isDamaged, 1, 0.05), func(t simTurn) { t.did(ErrorOf(t.api.RepairVolume(t.ctx, t.c.id))) }},
		{"acceptLoss", themeData, when(simTurn.isDamaged, 0.5, 0.05), func(t simTurn) {
			t.did(ErrorOf(t.api.AcceptLoss(t.ctx, t.c.id)))
			t.c.lossAccepted = t.c.lossAccepted || t.c.damaged
		}},
		{"renameVolume", themeSettings, constantly(1), func(t simTurn) {
			t.did(ErrorOf(t.api.RenameVolume(t.ctx, t.c.id, api.RenameVolume{Name: t.newName(t.c.name + "-")})))
		}},
		{"changeLabels", themeSettings, constantly(0.3), func(t simTurn) {
			t.did(ErrorOf(t.api.ChangeLabels(t.ctx, t.c.id, api.ChangeLabels{Set: api.Labels{"team": t.newName("team")}})))
		}},
		{"clearReservations", themeSettings, constantly(0.3), simTurn.clearReservations},
		{"startPrefetch", themeSettings, constantly(0.3), func(t simTurn) { t.did(ErrorOf(t.api.StartPrefetch(t.ctx, t.c.id))) }},
		{"cancelPrefetch", themeSettings, constantly(0.3), func(t simTurn) { t.did(ErrorOf(t.api.CancelPrefetch(t.ctx, t.c.id))) }},
	}
}

func (t simTurn) waitVolume() {
	if t.did(ErrorOf(t.api.WaitVolume(t.ctx, t.c.id, api.WaitVolume{Level: "object", TimeoutSeconds: 5}))) {
		t.checkUploaded(t.c)
		if t.c.listed.History.Seconds > 0 {
			t.c.past = append(t.c.past, modelMoment{time.Now(), t.c.content})
			time.Sleep(time.Millisecond) // the next write is later
		}
	}
}

func (t simTurn) verify() {
	found, err := t.api.VerifyVolume(t.ctx, t.c.id)
	if t.did(err, found) && len(found.Damaged)+len(found.DamagedSnapshots) > 0 && !t.c.mayFail() {
		t.failf("%s is damaged, and no fault explains it: %s", t.c, Briefly(found))
	}
}
