package host

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// The pause between attempts to replace a session doubles, because a login that times out delays
// the calls for all disks.
const (
	firstPause = 20 * time.Second
	lastPause  = 10 * time.Minute
)

// attempt is the latest try to replace a session.
type attempt struct {
	ended time.Time
	pause time.Duration
}

// Restore replaces the sessions to an attachment's target that use the wrong transport or lack the
// timers, which only a login can set. It takes one session at a time, and each disk gets its new
// path before it loses the old one. Call it regularly, from one goroutine.
func (h *Host) Restore(ctx context.Context, a api.Attachment) error {
	if len(sessionsOf(a.Target)) == 0 {
		return nil
	}
	failures := []error{h.locked(ctx, func() error {
		h.noteTransportLocked(a)
		return h.configureLocked(ctx)
	})}
	for _, r := range h.plan(a, linkInterval).routes {
		right, wrong := r.sessions(a.Target)
		for _, old := range wrong {
			// Connect logs in at a node that has no working session.
			reachable := old.up() || slices.ContainsFunc(right, session.up)
			if reachable && len(r.wanted) > 0 {
				failures = append(failures, h.try(ctx, a.Target, old, "move to "+r.transport, func() error { return h.move(ctx, a, r, old) }))
			}
		}
		for _, old := range slices.Concat(right, wrong) {
			if old.up() && h.hasDefaultTimers(ctx, a.Target, old) {
				failures = append(failures, h.try(ctx, a.Target, old, "set the timers", func() error { return h.renew(ctx, a, old) }))
			}
		}
	}
	return errors.Join(failures...)
}

// try replaces a session, unless the last attempt is too recent or a call for a disk is in progress.
// It leaves a session alone that an administrator has bound to an interface.
func (h *Host) try(ctx context.Context, target string, old session, purpose string, replace func() error) error {
	portal, transport := old.portal(), old.transport()
	key := [3]string{target, portal, purpose}
	last := h.attempts[key]
	if time.Since(last.ended) < last.pause || !h.replacing.TryLock() {
		return nil
	}
	defer h.replacing.Unlock()
	if read(string(old)+"/ifacename") != ifaceOf(transport) { // or the session has ended
		return nil
	}
	err := h.checkMovable(ctx, old)
	if err == nil {
		err = h.locked(ctx, replace)
	}
	if time.Since(last.ended) > 2*lastPause {
		last.pause = 0
	}
	h.attempts[key] = attempt{time.Now(), min(max(2*last.pause, firstPause), lastPause)}
	if err != nil {
		return fmt.Errorf("cannot replace the %s session at %s to %s: %w", transport, portal, purpose, err)
	}
	h.Log.Info("replaced a session", "portal", portal, "purpose", purpose)
	return nil
}

// registeredKey matches a key in mpathpersist's list.
var registeredKey = regexp.MustCompile(`(?m)^\s*0x`)

// checkMovable fails if a new session would harm one of a session's disks.
func (h *Host) checkMovable(ctx context.Context, old session) error {
	working, err := h.workingPaths(ctx)
	if err != nil {
		return err
	}
	for _, p := range old.paths("*") {
		naa := p.naa()
		if naa == "" {
			continue
		}
		// A disk that the gateway has taken away may have queued writes, which must get no new path.
		d, mapped := Find(naa)
		if !mapped || !slices.ContainsFunc(working, d.has) {
			return fmt.Errorf("disk %s has no working path", naa)
		}
		keys, err := h.output(ctx, "mpathpersist", "--in", "--read-keys", d.Path())
		if err != nil {
			return err
		}
		if registeredKey.MatchString(keys) {
			return fmt.Errorf("disk %s uses persistent reservations, which would lock a new session out: drain the node", naa)
		}
	}
	return nil
}

// move replaces a session by those that its route wants.
func (h *Host) move(ctx context.Context, a api.Attachment, r route, old session) error {
	mapsFit := slices.ContainsFunc(sessionsOf(a.Target), func(s session) bool {
		return s.transport() == ISER && len(s.paths("*")) >= len(old.paths("*"))
	})
	firstISERPath := r.transport == ISER && !mapsFit
	if firstISERPath || isMoving() {
		return h.preferringOldPaths(ctx, func() error { return h.replace(ctx, a, r, old) })
	}
	return h.replace(ctx, a, r, old)
}

func (h *Host) replace(ctx context.Context, a api.Attachment, r route, old session) error {
	right, _ := r.sessions(a.Target)
	former := h.readRecord(ctx, a.Target, old.portal())
	var failures []error
	for _, portal := range r.lacking(right) {
		failures = append(failures, h.login(ctx, a, portal, r.transport, former))
	}
	right, _ = r.sessions(a.Target)
	i := slices.IndexFunc(right, session.up)
	if i < 0 {
		return errors.Join(append(failures, errors.New("no new session is up"))...)
	}
	return h.handOver(ctx, a.Target, old, right[i]) // Connect adds the paths of further sessions
}

// renew replaces a session by a second one at the same portal.
func (h *Host) renew(ctx context.Context, a api.Attachment, old session) error {
	if len(old.twins(a.Target)) == 0 {
		err := h.writeRecord(ctx, a, old.portal(), old.transport(), h.readRecord(ctx, a.Target, old.portal()))
		if err != nil {
			return err
		}
		err = h.run(ctx, "iscsiadm", "-m", "session", "-r", old.id(), "-o", "new")
		if err != nil {
			return err
		}
	}
	twins := old.twins(a.Target)
	i := slices.IndexFunc(twins, session.up)
	if i < 0 {
		return errors.New("no new session is up")
	}
	return h.handOver(ctx, a.Target, old, twins[i])
}

// twins returns the other sessions with the same portal and transport.
func (s session) twins(target string) []session {
	return slices.DeleteFunc(sessionsOf(target), func(other session) bool {
		return other == s || !other.isAt(s.portal()) || other.transport() != s.transport()
	})
}

// handOver gives each disk of the old session a path on the next one, and then ends the old
// session. After a failure both sessions stay, and a repetition continues.
func (h *Host) handOver(ctx context.Context, target string, old, next session) error {
	type move struct {
		naa      string
		from, to path
		device   Device
	}
	var moves []move
	for _, p := range old.paths("*") {
		naa := p.naa()
		if naa == "" {
			continue
		}
		added, err := h.scan(next, api.Attachment{NAA: naa, LUN: p.lun()})
		if err != nil {
			return fmt.Errorf("disk %s: %w", naa, err)
		}
		moves = append(moves, move{naa: naa, from: p, to: added})
	}
	for i, m := range moves {
		d, err := h.awaitMap(ctx, m.naa, []path{m.to})
		if err != nil {
			return err
		}
		err = h.awaitWorking(ctx, m.to)
		if err != nil {
			return err
		}
		moves[i].device = d
	}
	if isMoving() {
		time.Sleep(drainTime)
	}
	for _, m := range moves {
		err := h.removePath(ctx, m.device, m.from)
		if err != nil {
			return err
		}
	}
	portal, transport, sharesRecord := old.portal(), old.transport(), len(old.twins(target)) > 0
	err := h.run(ctx, "iscsiadm", "-m", "session", "-r", old.id(), "--logout")
	if err != nil || sharesRecord {
		return err
	}
	err = h.onRecord(ctx, target, portal, transport, "-o", "delete")
	if exitStatus(err) == noSuchObject { // the next session's record has taken its place
		return nil
	}
	return err
}

func (p path) lun() uint16 {
	name := filepath.Base(p.dir)
	n, _ := strconv.ParseUint(name[strings.LastIndex(name, ":")+1:], 10, 16) // the kernel's name ends in the LUN
	return uint16(n)
}

// workingPaths returns the block devices that have passed multipathd's check, and not failed since.
func (h *Host) workingPaths(ctx context.Context) (names []string, err error) {
	text, err := h.output(ctx, "multipathd", "show", "paths", "raw", "format", "%d %T %t")
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 3 && fields[1] == "ready" && fields[2] != "failed" {
			names = append(names, fields[0])
		}
	}
	return names, err
}

func (h *Host) awaitWorking(ctx context.Context, p path) error {
	return await(ctx, deviceTimeout, func() error {
		working, err := h.workingPaths(ctx)
		if p.session.up() && slices.Contains(working, p.name()) {
			return nil
		}
		return errors.Join(fmt.Errorf("the new path %s does not work", p.name()), err)
	})
}

// removePath deletes a device once it has left its map, which lets its commands complete.
func (h *Host) removePath(ctx context.Context, d Device, p path) error {
	name := p.name()
	if d.has(name) {
		failure := h.run(ctx, "multipathd", "del", "path", name)
		err := await(ctx, deviceTimeout, func() error {
			if d.has(name) {
				return errors.Join(fmt.Errorf("multipathd has not released %s", name), failure)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return h.write(p.dir+"/delete", "1")
}
