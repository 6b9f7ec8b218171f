package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// Exit statuses of iscsiadm.
const (
	sessionExists = 15
	noSuchObject  = 21
)

const (
	probeInterval = 20 * time.Second
	probeTimeout  = 2 * time.Second
)

// session is the sysfs directory of an iSCSI session.
type session string

func sessionsOf(target string) (all []session) {
	for _, dir := range glob(root+"/sys/class/iscsi_session", "session*") {
		if read(dir+"/targetname") == target {
			all = append(all, session(dir))
		}
	}
	return all
}

func (s session) up() bool { return read(string(s)+"/state") == "LOGGED_IN" }

func (s session) id() string { return strings.TrimPrefix(filepath.Base(string(s)), "session") }

func (s session) connection() string {
	return root + "/sys/class/iscsi_connection/connection" + s.id() + ":0"
}

func (s session) portal() string {
	return net.JoinHostPort(read(s.connection()+"/persistent_address"), read(s.connection()+"/persistent_port"))
}

func (s session) isAt(portal string) bool { return strings.EqualFold(s.portal(), portal) }

func (s session) transport() string {
	if read(s.scsiHost()+"/proc_name") == "iscsi_iser" {
		return ISER
	}
	return TCP
}

// scsiHost returns the sysfs directory of the session's SCSI host, or "".
func (s session) scsiHost() string {
	device, err := filepath.EvalSymlinks(string(s) + "/device")
	if err != nil {
		return ""
	}
	return root + "/sys/class/scsi_host/" + filepath.Base(filepath.Dir(device))
}

// Probe lets Connect try a failed portal again once it accepts connections. One without TCP
// cannot be probed, and is tried anyway.
func (h *Host) Probe(ctx context.Context, a api.Attachment) error {
	for _, portal := range a.Portals {
		key, due := [2]string{a.Target, portal.Address}, false
		err := h.locked(ctx, func() error {
			if last, failed := h.failed[key]; failed && time.Since(last) > probeInterval {
				h.failed[key], due = time.Now(), true
			}
			return nil
		})
		if err != nil {
			return err
		}
		if !due || slices.Contains(portal.Transports, TCP) && !accepts(ctx, portal.Address) {
			continue
		}
		if err := h.locked(ctx, func() error { delete(h.failed, key); return nil }); err != nil {
			return err
		}
	}
	return nil
}

func accepts(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", address)
	return err == nil && conn.Close() == nil
}

// loginLocked logs in at each node that lacks a session, and returns the failures. While another
// portal works, one that has failed is left to Probe: it would delay every disk by a login timeout.
func (h *Host) loginLocked(ctx context.Context, a api.Attachment) error {
	var skipped map[[2]string]time.Time
	if slices.ContainsFunc(sessionsOf(a.Target), session.up) {
		skipped = maps.Clone(h.failed)
	}
	loginAt := func(portals []string, transport string) (worked bool, failures error) {
		for _, portal := range portals {
			key := [2]string{a.Target, portal}
			if !skipped[key].IsZero() {
				continue
			}
			err := h.login(ctx, a, portal, transport, h.readRecord(ctx, a.Target, portal))
			if err != nil {
				h.failed[key] = time.Now()
				failures = errors.Join(failures, err)
				continue
			}
			delete(h.failed, key)
			worked = true
		}
		return worked, failures
	}
	var failures error
	for _, r := range h.plan(a, 0).routes {
		wanted, fallback := r.missing(a.Target)
		worked, err := loginAt(wanted, r.transport)
		if !worked {
			fellBack, tcpErr := loginAt(fallback, TCP)
			if fellBack {
				h.Log.Warn("using TCP until an iSER login works", "portals", fallback,
					"reason", cmp.Or(err, errors.New("the node offers no iSER that this host can use")))
				err = nil
			}
			err = errors.Join(err, tcpErr)
		}
		failures = errors.Join(failures, err)
	}
	return failures
}

// login adds a session. former is the node record whose timers it keeps.
func (h *Host) login(ctx context.Context, a api.Attachment, portal, transport string, former map[string]string) error {
	err := h.writeRecord(ctx, a, portal, transport, former)
	if err == nil {
		err = h.onRecord(ctx, a.Target, portal, transport, "--login")
	}
	if err == nil || exitStatus(err) == sessionExists {
		return nil
	}
	err = errors.Join(err, h.onRecord(ctx, a.Target, portal, transport, "-o", "delete"))
	// Without its record, a restarted iscsid would not manage the other transport's session properly.
	for _, s := range sessionsOf(a.Target) {
		if s.isAt(portal) && s.transport() != transport {
			return errors.Join(err, h.writeRecord(ctx, a, portal, s.transport(), former))
		}
	}
	return err
}

func (h *Host) logoutIfUnusedLocked(ctx context.Context, target string) error {
	if slices.ContainsFunc(sessionsOf(target), func(s session) bool { return len(s.paths("*")) > 0 }) {
		return nil
	}
	return h.logout(ctx, target)
}

// logout ends all sessions to a target, and deletes their records.
func (h *Host) logout(ctx context.Context, target string) error {
	for _, action := range []string{"--logout", "--op=delete"} {
		if err := h.run(ctx, "iscsiadm", "-m", "node", "-T", target, action); err != nil && exitStatus(err) != noSuchObject {
			return err
		}
	}
	return nil
}

// scanLocked returns the disk's device on each working session, and the reasons for missing ones.
func (h *Host) scanLocked(a api.Attachment) (paths []path, err error) {
	for _, s := range sessionsOf(a.Target) {
		p, failure := h.scan(s, a)
		if failure != nil {
			err = errors.Join(err, fmt.Errorf("LUN %d at %s: %w", a.LUN, s.portal(), failure))
			continue
		}
		paths = append(paths, p)
	}
	return paths, err
}

func (h *Host) scan(s session, a api.Attachment) (path, error) {
	if !s.up() {
		return path{}, errors.New("the session is down")
	}
	lun := fmt.Sprint(a.LUN)
	// A forced detach leaves a device behind, whose LUN may have been given to this disk.
	for _, p := range s.paths(lun) {
		if naa, err := p.inquire(); err == nil && naa != p.naa() {
			if err := h.write(p.dir+"/delete", "1"); err != nil {
				return path{}, err
			}
		}
	}
	isNew := len(s.paths(lun)) == 0
	if isNew {
		if err := h.write(s.scsiHost()+"/scan", "- - "+lun); err != nil {
			return path{}, err
		}
	}
	found := s.paths(lun)
	if len(found) == 0 {
		return path{}, errors.New("the volume is not attached to this node")
	}
	p := found[0]
	if naa := p.naa(); naa != a.NAA {
		err := fmt.Errorf("found disk %q instead of %s", naa, a.NAA)
		if isNew {
			err = errors.Join(err, h.write(p.dir+"/delete", "1"))
		}
		return path{}, err
	}
	return p, nil
}
