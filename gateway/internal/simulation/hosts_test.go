package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// modelSession is a host that has attached a volume, and never scans again.
type modelSession struct {
	name    string
	session *SimSession
	disk    *SimDisk
	site    *modelSite // at which its portal's address is
	target  string
	lun     uint16
	volume  *modelVolume
}

// presented returns the ID of the volume that is now at the session's LUN, if any.
func (x *modelSession) presented() string {
	if target := x.site.state.Target(x.target); target != nil {
		for _, lun := range target.LUNs {
			if lun.Number == x.lun && !lun.IsSnapshot() {
				return lun.Volume.String()
			}
		}
	}
	return ""
}

func (t simTurn) staleSessions() []*modelSession {
	return Those(t.sessions, func(x *modelSession) bool {
		return x.site == t.site && x.presented() != "" && x.presented() != x.volume.id
	})
}

// moveSessions moves a site's portal address to the promoted site, for the targets that come with it.
func (t simTurn) moveSessions(from *modelSite) {
	for _, x := range t.sessions {
		if x.site == from && t.site.state.Target(x.target) == nil {
			x.site = t.site
		}
	}
}

func hostActions() []simAction {
	const host = SimPrefix + "driver"
	isMapped := func(t simTurn) bool { return len(t.c.listed.Mappings) > 0 }
	return []simAction{
		{"write", themeData, when(simTurn.isLive, 7, 0), simTurn.write},
		{"clone without the peers", themeCluster, when(simTurn.canCloneAlone, 2, 0), simTurn.cloneAlone},
		{"mapLUN", themeLUNs, when(isMapped, 0.1, 1), func(t simTurn) { t.mapLUN(api.MapLUN{Volume: t.c.id}) }},
		{"unmapLUN", themeLUNs, when(isMapped, 1, 0), simTurn.unmap},
		{"mapLUN", themeSnapshots, when(simTurn.hasSnapshots, 0.2, 0), func(t simTurn) {
			t.mapLUN(api.MapLUN{Volume: t.c.id + "@" + oneOf(t.simulation, t.c.kept...).name})
		}},
		{"attachVolume", themeSettings, constantly(0.6), func(t simTurn) {
			t.did(ErrorOf(t.api.AttachVolume(t.ctx, t.c.id, host, api.AttachVolume{Exclusive: t.chance(0.2)})))
		}},
		{"detachVolume", themeSettings, constantly(0.3), func(t simTurn) { t.did(ErrorOf(t.api.DetachVolume(t.ctx, t.c.id, host))) }},
		{"detachAll", themeSettings, constantly(0.3), func(t simTurn) { t.did(ErrorOf(t.api.DetachAll(t.ctx, t.c.id))) }},
	}
}

func accessActions() []simAction {
	const guest = SimPrefix + "guest"
	hasTarget := func(t simTurn) bool { return len(t.targets()) > 0 }
	hasACL := when(func(t simTurn) bool { return hasTarget(t) && len(t.targets()[0].ACLs) > 0 }, 1, 0)
	return []simAction{
		{"stale write", themeData, when(func(t simTurn) bool { return len(t.staleSessions()) > 0 }, 2, 0), simTurn.writeStale},
		{"drill", themeSnapshots, when(func(t simTurn) bool { return len(t.drillable()) > 0 }, 0.2, 0), simTurn.drill},
		{"createTarget", themeSettings, constantly(0.1), func(t simTurn) { t.createTarget() }},
		{"deleteTarget", themeLUNs, when(hasTarget, 0.1, 0), func(t simTurn) { t.did(t.api.DeleteTarget(t.ctx, t.target())) }},
		{"addACL", themeSettings, when(hasTarget, 0.7, 0), func(t simTurn) {
			t.did(ErrorOf(t.api.AddACL(t.ctx, t.target(), api.AddACL{Initiator: guest, CHAPUser: "guest", CHAPSecret: []byte(SimSecret)})))
		}},
		{"rotateCHAP", themeSettings, hasACL, func(t simTurn) {
			t.did(ErrorOf(t.api.RotateCHAP(t.ctx, t.target(), guest, api.RotateCHAP{CHAPSecret: []byte(t.newName(SimSecret))})))
		}},
		{"finishCHAPRotation", themeSettings, hasACL, func(t simTurn) { t.did(ErrorOf(t.api.FinishCHAPRotation(t.ctx, t.target(), guest))) }},
		{"removeACL", themeData, hasACL, func(t simTurn) { t.did(t.api.RemoveACL(t.ctx, t.target(), guest)) }},
	}
}

func (t simTurn) targets() []catalog.Target {
	return Those(t.site.state.Targets, func(x catalog.Target) bool { return x.Host == "" })
}

// target returns the site's first target, so that its LUN numbers are reused.
func (t simTurn) target() string {
	if all := t.targets(); len(all) > 0 {
		return all[0].Name
	}
	return t.as("createTarget").createTarget()
}

func (t simTurn) createTarget() string {
	name := SimPrefix + t.newName("target")
	t.did(ErrorOf(t.api.CreateTarget(t.ctx, api.CreateTarget{Name: name})), name)
	return name
}

func (t simTurn) mapLUN(r api.MapLUN) (api.Mapping, bool) {
	target := t.target()
	lun, err := t.api.MapLUN(t.ctx, target, r)
	return api.Mapping{Target: target, LUN: lun.Number}, t.did(err, lun.Disk(), r.From, "at", lun.Number)
}

// unmap removes the LUNs of a volume and of its snapshots.
func (t simTurn) unmap() {
	for _, target := range t.site.state.Targets {
		for _, lun := range target.LUNs {
			if lun.Volume.String() == t.c.id {
				t.did(t.api.UnmapLUN(t.ctx, target.Name, lun.Number), lun.Number)
			}
		}
	}
}

// login uses a new initiator name, because sessions of one initiator admit each other to a reused LUN.
func (t simTurn) login(at api.Mapping, v *modelVolume) (x *modelSession, err error) {
	x = &modelSession{name: t.newName("host"), site: t.site, target: at.Target, lun: at.LUN, volume: v}
	if x.session, err = t.world.NewHost(SimPrefix+x.name).Login(t.portalNode(t.site), at.Target); err != nil {
		return nil, err
	}
	if x.disk, err = x.session.Attach(int(at.LUN)); err != nil {
		x.session.Close()
	}
	return x, err
}

// connect returns a logged-in session that has the volume, and maps the volume if need be.
func (t simTurn) connect() (*modelSession, bool) {
	for _, x := range slices.Backward(t.sessions) {
		if x.site == t.site && x.volume == t.c.modelVolume && x.presented() == t.c.id && t.chance(0.7) {
			err := x.session.Reconnect(t.portalNode(t.site))
			return x, err == nil || t.did(err)
		}
	}
	at, mapped := api.Mapping{}, false
	for _, m := range t.c.listed.Mappings {
		if slices.ContainsFunc(t.targets(), func(x catalog.Target) bool { return x.Name == m.Target }) {
			at, mapped = m, true
		}
	}
	if !mapped {
		if at, mapped = t.as("mapLUN").mapLUN(api.MapLUN{Volume: t.c.id}); !mapped {
			return nil, false
		}
	}
	x, err := t.login(at, t.c.modelVolume)
	if err != nil {
		return nil, t.did(err)
	}
	t.sessions = append(t.sessions, x)
	return x, true
}

func (t simTurn) randomWrite() *modelWrite {
	first, count := t.rng.IntN(len(modelImage{})), 1
	if t.chance(0.3) || len(t.c.content) > 2 { // which leaves only garbage in older objects
		first, count = 0, len(modelImage{})
	}
	return t.planWrite(first, count)
}

// newWrite returns a write that checks its acknowledgement, and so runs in the test's goroutine.
func (t simTurn) newWrite(x *modelSession) (send func() error, effect func(modelImage) modelImages) {
	w := t.randomWrite()
	return func() error { return t.writeChecked(x, w) }, w.effect
}

// writeSoon has a host write during the next command, or shortly after it.
func (t simTurn) writeSoon() (wait func()) {
	attached := Those(t.sessions, func(x *modelSession) bool { return x.site == t.site && x.presented() == x.volume.id })
	if len(attached) == 0 {
		return func() {}
	}
	x := oneOf(t.simulation, attached...)
	if t.c = t.site.copyOf(x.volume.id); t.c == nil || t.c.unread || x.session.Reconnect(t.portalNode(t.site)) != nil {
		return func() {}
	}
	w := t.randomWrite()
	t.c.change(false, w.effect)
	result := make(chan error, 1)
	time.AfterFunc(t.soon(), func() { result <- t.sendWrite(x, w) })
	return func() {
		defer x.session.Close()
		err := <-result
		t.c.change(err == nil, w.effect)
		if t.as("write meanwhile").did(err, "by", x.name, t.c.content) {
			t.checkAcknowledged(w)
		}
	}
}

func (t simTurn) write() {
	if t.c.unread {
		t.checkCopy(t.c)
	}
	x, ok := t.connect()
	if !ok {
		return
	}
	if t.chance(0.8) {
		defer x.session.Close()
	}
	send, effect := t.newWrite(x)
	err := send()
	t.c.change(err == nil, effect)
	if !t.did(err, "by", x.name, t.c.content) {
		return
	}
	if t.counts["writes"]++; t.c.listed.Policy.Flush == "object" {
		t.checkUploaded(t.c)
	} else if t.chance(0.3) {
		t.as("waitVolume").waitVolume()
	}
}

func (t simTurn) writeStale() {
	x := oneOf(t.simulation, t.staleSessions()...)
	err := x.session.Reconnect(t.portalNode(t.site))
	if err == nil {
		defer x.session.Close()
		t.serial++
		err = x.disk.Write(0, StampedBlock(t.serial), true)
		t.counts["check: a stale session is refused"]++
	}
	if t.did(err, "by", x.name) {
		t.failf("%s has attached %s, and its write has gone to %s", x.name, x.volume.name, t.site.copyOf(x.presented()))
	}
}

func (t simTurn) drillable() []*modelVolume {
	return Those(t.absentVolumes(), func(v *modelVolume) bool { return len(v.snapshots) > 0 })
}

// drill reads another site's snapshot from a bucket.
func (t simTurn) drill() {
	v, b := oneOf(t.simulation, t.drillable()...), oneOf(t.simulation, t.buckets[:]...)
	snapshot := oneOf(t.simulation, v.snapshots...)
	at, ok := t.mapLUN(api.MapLUN{Volume: v.id + "@" + snapshot.name, From: b.url})
	if !ok {
		return
	}
	defer func() { t.as("unmapLUN").did(t.api.UnmapLUN(t.ctx, at.Target, at.LUN), at.LUN) }()
	x, err := t.login(at, v)
	if !t.did(err, "login") {
		return
	}
	defer x.session.Close()
	var got modelImage
	if data, err := x.disk.Read(0, len(got)*ModelBlock); t.did(err, "read") {
		for i := range got {
			got[i] = stampOf(data[i*ModelBlock:])
		}
		if t.counts["check: a drill reads right"]++; !snapshot.content.has(got) {
			t.failf("a drill reads %s@%s as %v, want %v", v.name, snapshot.name, got, snapshot.content)
		}
	}
}

// clearReservations first has a host register a key, or there would be nothing to clear.
func (t simTurn) clearReservations() {
	if x, ok := t.as("login").connect(); ok {
		defer x.session.Close()
		cdb, key := []byte{0x5f, 0x06, 8: 24, 9: 0}, []byte{15: 1, 23: 0} // REGISTER AND IGNORE EXISTING KEY
		t.as("register").did(x.disk.Command(cdb, key, nil), "by", x.name)
	}
	t.did(ErrorOf(t.api.ClearReservations(t.ctx, t.c.id)))
}
