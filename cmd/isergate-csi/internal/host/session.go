package host

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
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
	for _, dir := range glob("/sys/class/iscsi_session", "session*") {
		if read(dir+"/targetname") == target {
			all = append(all, session(dir))
		}
	}
	return all
}

func (s session) up() bool { return read(string(s)+"/state") == "LOGGED_IN" }

func (s session) portal() string {
	number := strings.TrimPrefix(filepath.Base(string(s)), "session")
	dir := "/sys/class/iscsi_connection/connection" + number + ":0"
	return net.JoinHostPort(read(dir+"/persistent_address"), read(dir+"/persistent_port"))
}

// scsiHost returns the sysfs directory of the session's SCSI host, or "".
func (s session) scsiHost() string {
	device, err := filepath.EvalSymlinks(string(s) + "/device")
	if err != nil {
		return ""
	}
	return "/sys/class/scsi_host/" + filepath.Base(filepath.Dir(device))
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

// loginLocked logs in at each portal that has no session, and returns the failures. While another
// portal works, one that has failed is left to Probe: it would delay every disk by a login timeout.
func (h *Host) loginLocked(ctx context.Context, a api.Attachment) error {
	sessions := sessionsOf(a.Target)
	var failures []error
	for _, portal := range a.Portals {
		key := [2]string{a.Target, portal.Address}
		if slices.ContainsFunc(sessions, func(s session) bool { return strings.EqualFold(s.portal(), portal.Address) }) ||
			!h.failed[key].IsZero() && slices.ContainsFunc(sessions, session.up) {
			continue
		}
		var err error
		for _, transport := range transportsFor(h.Transport, portal, verbs.Links()) {
			if err != nil {
				h.Log.Warn("iSER login failed; trying TCP", "err", err)
			}
			if err = h.login(ctx, a, portal.Address, transport); err == nil {
				break
			}
		}
		if err != nil {
			h.failed[key] = time.Now()
			failures = append(failures, err)
		} else {
			delete(h.failed, key)
		}
	}
	return errors.Join(failures...)
}

func (h *Host) login(ctx context.Context, a api.Attachment, portal, transport string) error {
	iface := "default"
	if transport == ISER {
		iface = "iser"
	}
	iscsiadm := func(args ...string) error {
		return h.run(ctx, "iscsiadm", append([]string{"-m", "node", "-T", a.Target, "-p", portal, "-I", iface}, args...)...)
	}
	update := []string{"-o", "update"}
	set := func(name, value string) {
		if value != "" {
			update = append(update, "-n", name, "-v", value)
		}
	}
	set("node.startup", "manual")
	set("node.session.scan", "manual") // or a reconnect would bring removed devices back
	set("node.session.initial_login_retry_max", "1")
	if c := a.CHAP; c != nil {
		set("node.session.auth.authmethod", "CHAP")
		set("node.session.auth.username", c.User)
		set("node.session.auth.password", c.Secret)
		set("node.session.auth.username_in", c.MutualUser)
		set("node.session.auth.password_in", c.MutualSecret)
	}
	if err := iscsiadm("-o", "new"); err != nil {
		return err
	}
	if err := iscsiadm(update...); err != nil {
		return err
	}
	err := iscsiadm("--login")
	if err == nil || exitStatus(err) == sessionExists {
		return nil
	}
	return errors.Join(err, iscsiadm("-o", "delete"))
}

func (h *Host) logoutIfUnusedLocked(ctx context.Context, target string) error {
	if slices.ContainsFunc(sessionsOf(target), func(s session) bool { return len(s.paths("*")) > 0 }) {
		return nil
	}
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
