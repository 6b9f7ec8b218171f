package simulation

import (
	"time"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/initiator"
)

const namedHost = "driver"

// atLevel6 makes an action rare where it can only be refused.
func atLevel6(weight func(simTurn) float64) func(simTurn) float64 {
	return func(t simTurn) float64 { return weight(t) * Either(t.site.state.Level >= meta.LevelFormat6, 1, 0.05) }
}

// revertVolume usually logs the site's hosts out first. Its undo snapshot joins the model, so later
// actions read it, clone it and revert to it.
func (t simTurn) revertVolume() {
	for _, x := range t.sessions {
		if x.site == t.site {
			x.session.Close()
		}
	}
	// The model tells snapshots apart by name, and two sites would give theirs the same within a second.
	time.Sleep(Either(len(t.c.copies) > 1, time.Second, 100*time.Millisecond))
	var host *modelSession
	if t.isLive() && t.chance(0.2) {
		if x, ok := t.as("login").connect(); ok {
			host = x
			defer x.session.Close()
		}
	}
	released := host == nil && t.isLive() && t.site.state.Host(namedHost) != nil && t.chance(0.5)
	if released {
		if host = t.loginAsNamedHost(); host != nil {
			defer host.session.Close()
		}
	}
	snapshot, at, content := t.pastState()
	r := api.RevertVolume{Snapshot: snapshot, At: at, IgnoreOffline: host == nil && t.chance(0.7), Released: released}
	done, err := t.api.RevertVolume(t.ctx, t.c.id, r)
	defer t.retireSessions(err == nil)
	if t.did(err, r, done.Undo, done.Unchanged); WasRefused(err) {
		return
	}
	if err == nil && host != nil && ErrorOf(host.disk.Read(0, ModelBlock)) == nil {
		t.failf("%s was reverted, and %s still reads it through its old device", t.c, host.name)
	}
	t.c.addSnapshot(done.Undo, false, err == nil && !done.Unchanged)
	t.c.change(err == nil, func(modelImage) modelImages { return content })
	if err == nil && !done.Unchanged && t.chance(0.3) {
		t.repeatRevert(r, done)
	}
}

// loginAsNamedHost gives the volume to the named host, and returns its session, or nil.
func (t simTurn) loginAsNamedHost() *modelSession {
	a, err := t.api.AttachVolume(t.ctx, t.c.id, namedHost, api.AttachVolume{})
	if !t.as("attachVolume").did(err, namedHost) {
		return nil
	}
	x, host := &modelSession{name: namedHost}, t.world.NewHost(a.Host)
	host.Chap = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
	if x.session, err = host.Login(t.portalNode(t.site), a.Target); err != nil {
		return nil
	}
	if x.disk, err = x.session.Attach(int(a.LUN)); err != nil {
		x.session.Close()
		return nil
	}
	t.counts["check: a released revert refuses the host's device"]++
	return x
}

// retireSessions forgets the hosts that had the volume before a revert, which refuses them even if it
// is interrupted. After a complete one, it checks that with one of them.
func (t simTurn) retireSessions(reverted bool) {
	isOld := func(x *modelSession) bool { return x.site == t.site && x.volume == t.c.modelVolume }
	mapped := Those(t.sessions, func(x *modelSession) bool { return isOld(x) && x.presented() == t.c.id })
	t.sessions = Those(t.sessions, func(x *modelSession) bool { return !isOld(x) })
	if !reverted || len(mapped) == 0 || t.site.state.Level < meta.LevelFormat8 {
		return
	}
	x := mapped[0]
	err := x.session.Reconnect(t.portalNode(t.site))
	if err != nil {
		return
	}
	defer x.session.Close()
	t.counts["check: a revert refuses earlier devices"]++
	if ErrorOf(x.disk.Read(0, ModelBlock)) == nil {
		t.failf("%s reads %s through its device from before the revert", x.name, t.c)
	}
}

// repeatRevert checks that a caller who lost the reply can still learn the way back.
func (t simTurn) repeatRevert(r api.RevertVolume, first api.Reverted) {
	again, err := t.api.RevertVolume(t.ctx, t.c.id, r)
	if t.did(err, "again", again.Undo, again.Unchanged) && again.Undo != first.Undo {
		t.failf("a repeated revert of %s names %q as its undo, want %s", t.c, again.Undo, first.Undo)
	}
}

// hostNameActions name the initiator of the attachments, and check that the name then works.
func hostNameActions() []simAction {
	const name, initiator = namedHost, SimPrefix + namedHost
	isNamed := func(t simTurn) bool { return t.site.state.Host(name) != nil }
	return []simAction{
		{"addHost", themeSettings, atLevel6(when(isNamed, 0.1, 0.8)), func(t simTurn) {
			if !t.did(ErrorOf(t.api.AddHost(t.ctx, name, api.AddHost{Initiator: initiator}))) || t.chance(0.5) {
				return
			}
			a, err := t.api.AttachVolume(t.ctx, t.c.id, name, api.AttachVolume{})
			if t.as("attachVolume").did(err, name) && (a.Host != initiator || a.HostName != name) {
				t.failf("an attachment to %s went to %s (%s)", name, a.Host, a.HostName)
			}
		}},
		{"changeHost", themeSettings, when(isNamed, 0.5, 0), func(t simTurn) {
			kind := oneOf(t.simulation, api.HostKinds()...)
			if h, err := t.api.ChangeHost(t.ctx, name, api.ChangeHost{Kind: kind}); t.did(err, kind) && h.Kind != kind {
				t.failf("the kind of %s is %q after a request for %q", name, h.Kind, kind)
			}
		}},
		{"removeHost", themeSettings, when(isNamed, 1.5, 0), func(t simTurn) {
			if t.chance(0.7) {
				t.as("detachVolume").did(ErrorOf(t.api.DetachVolume(t.ctx, t.c.id, name)), name)
			}
			t.did(t.api.RemoveHost(t.ctx, name))
		}},
	}
}
