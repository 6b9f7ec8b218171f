package host

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// onTrial is remembered during a trial, so that the sessions of an interrupted one prove nothing.
const onTrial = "trial"

// history says which transports the host has used for a target.
type history struct {
	remembered      string // ISER, TCP, onTrial or ""; it outlasts the sessions and a reboot
	hasISER, hasTCP bool   // sessions
}

func historyFile(target string) string {
	return root + "/var/lib/isergate-csi/" + filepath.Base(target) + ".transport"
}

func historyOf(target string) history {
	past := history{remembered: read(historyFile(target))}
	for _, s := range sessionsOf(target) {
		if s.transport() == ISER {
			past.hasISER = true
		} else {
			past.hasTCP = true
		}
	}
	return past
}

func (past history) usesISER() bool { return past.hasISER && past.remembered != onTrial }

// isNew reports whether the host has not chosen a transport yet.
func (past history) isNew() bool {
	decided := past.remembered == ISER || past.remembered == TCP
	return !decided && !past.hasTCP && !past.usesISER()
}

// rememberLocked records a transport. If it cannot, the sessions keep the choice for as long as they last.
func (h *Host) rememberLocked(target, transport string) {
	file := historyFile(target)
	if read(file) == transport {
		return
	}
	err := os.MkdirAll(filepath.Dir(file), 0o755)
	if err == nil {
		err = os.WriteFile(file, []byte(transport+"\n"), 0o644)
	}
	if err != nil {
		h.warnOnceLocked(target, "cannot record the transport, so it is chosen anew after the last logout", "err", err)
	}
}

// noteTransportLocked remembers the transport that is in use, and tells a TCP host if it could use iSER.
func (h *Host) noteTransportLocked(a api.Attachment) {
	transport := h.plan(a, linkInterval).transport
	inUse := slices.ContainsFunc(sessionsOf(a.Target), func(s session) bool { return s.transport() == transport })
	awaitsAdapter := h.Transport == Auto && historyOf(a.Target).remembered == ISER
	if !inUse || awaitsAdapter {
		return
	}
	h.rememberLocked(a.Target, transport)
	if h.Transport == Auto && transport == TCP && h.reach(a.Portals, linkInterval).candidates(a.Portals) != nil {
		h.warnOnceLocked(a.Target, iserAvailable)
	}
}

const iserAvailable = "iSER is available through this node's RDMA adapter, but the node keeps using TCP: to move it, set the transport to iser"

func (h *Host) warnOnceLocked(target, message string, attrs ...any) {
	key := [2]string{target, message}
	if !h.warned[key] {
		h.warned[key] = true
		h.Log.Warn(message, append(attrs, "target", target)...)
	}
}
