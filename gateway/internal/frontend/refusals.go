package frontend

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// Anyone who reaches a portal can be refused, under any name, so everything here is bounded.
const (
	maxRefusals  = 100
	keepRefusals = 24 * time.Hour
	// keepPassing is for the refusals that every restart causes.
	keepPassing  = 5 * time.Minute
	maxNameBytes = 223 // RFC 7143, 4.2.7.1
	// One refusal raises an event at most every refusalAgain, and all of them refusalEvents a minute.
	refusalAgain  = time.Hour
	refusalEvents = 5
)

var (
	_ iscsi.LoginObserver   = (*Frontend)(nil)
	_ iscsi.RefusalObserver = (*Frontend)(nil)
)

type refusal struct {
	api.RefusedLogin
	announced time.Time
}

// refusals are the latest refused logins, one for each target and initiator.
type refusals struct {
	mu     sync.Mutex // guards what follows
	list   []refusal  // oldest first
	minute time.Time  // of the last event
	events int        // in that minute
}

// limitSettings names the setting behind each reason for LoginOutOfResources, by a part of its text.
var limitSettings = []struct{ text, setting string }{
	{"memory of iSER connections", "iser.memory"},
	{"sessions", "iscsi.max_sessions"},
	{"logins in progress", "iscsi.max_logins"},
	{"unsolicited data", "memory"},
}

// explain returns the reason of a refusal, and a phrase for it.
func explain(r iscsi.Refusal) (reason, detail string) {
	switch r.Status {
	case pdu.LoginForbidden:
		return api.RefusedNoACL, "the target has no ACL entry for it"
	case pdu.LoginAuthFailure:
		return api.RefusedAuthentication, "its CHAP user or secret is missing or wrong"
	case pdu.LoginNotFound, pdu.LoginRemoved:
		return api.RefusedNoTarget, "there is no such target"
	case pdu.LoginServiceUnavailable:
		return api.RefusedUnavailable, "the node is starting or stopping, has no quorum, or is ending the host's former session"
	case pdu.LoginTargetError:
		return api.RefusedUnavailable, r.Reason
	case pdu.LoginOutOfResources, pdu.LoginTooManyConnections:
		for _, l := range limitSettings {
			if strings.Contains(r.Reason, l.text) {
				return api.RefusedNoResources, strings.TrimPrefix(r.Reason, "iscsi: out of resources: ") + "; raise the setting " + l.setting
			}
		}
		return api.RefusedNoResources, r.Reason
	}
	return api.RefusedProtocol, r.Status.String() + ": " + r.Reason
}

func bounded(text string) string { return text[:min(len(text), maxNameBytes)] }

// LoginRefused implements iscsi.RefusalObserver.
func (f *Frontend) LoginRefused(r iscsi.Refusal) {
	entry := api.RefusedLogin{Target: bounded(r.Target), Initiator: bounded(r.Initiator), Address: r.Address, Last: time.Now().UTC()}
	reason, detail := explain(r)
	entry.Reason, entry.Detail = reason, bounded(detail)
	if f.refusals.note(entry) {
		f.events.Emit("warning", "login_refused", uuid.Nil, fmt.Sprintf("initiator %q at %s was refused by target %q: %s",
			entry.Initiator, r.Address, cmp.Or(entry.Target, "(discovery)"), strings.Trim(strconv.QuoteToGraphic(entry.Detail), `"`)))
	}
}

// LoginEnded implements iscsi.LoginObserver. A successful login ends the initiator's entry.
func (f *Frontend) LoginEnded(initiator, target, _ string, status pdu.LoginStatus) {
	if status == pdu.LoginSuccess {
		f.refusals.note(api.RefusedLogin{Target: bounded(target), Initiator: bounded(initiator)})
	}
}

// sameLogin tells the connections that have sent no names apart by their IP addresses.
func sameLogin(a, b *api.RefusedLogin) bool {
	hostA, _, _ := net.SplitHostPort(a.Address) // an invalid address has none
	hostB, _, _ := net.SplitHostPort(b.Address)
	return a.Target == b.Target && a.Initiator == b.Initiator && (a.Initiator != "" || hostA == hostB)
}

// note records a refusal, or forgets one if it has no reason. It reports whether an event is due.
func (r *refusals) note(entry api.RefusedLogin) (announce bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var was refusal
	if i := slices.IndexFunc(r.list, func(x refusal) bool { return sameLogin(&x.RefusedLogin, &entry) }); i >= 0 {
		was = r.list[i]
		r.list = slices.Delete(r.list, i, i+1)
	}
	if entry.Reason == "" {
		return false
	}
	if minute := entry.Last.Truncate(time.Minute); !minute.Equal(r.minute) {
		r.minute, r.events = minute, 0
	}
	news := entry.Reason != was.Reason || entry.Last.Sub(was.announced) >= refusalAgain
	if announce = news && r.events < refusalEvents && entry.Reason != api.RefusedUnavailable; announce {
		was.announced = entry.Last
		r.events++
	}
	entry.Count = was.Count + 1
	if r.list = append(r.list, refusal{entry, was.announced}); len(r.list) > maxRefusals {
		r.list = slices.Delete(r.list, 0, 1)
	}
	return announce
}

// RefusedLogins returns the recent refusals, oldest first, except those whose cause is gone.
func (f *Frontend) RefusedLogins() (recent []api.RefusedLogin) {
	f.refusals.mu.Lock()
	all := slices.Clone(f.refusals.list)
	f.refusals.mu.Unlock()
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, r := range all {
		_, err := f.accessLocked(r.Initiator, r.Target)
		granted, keep := err == nil && (r.Reason == api.RefusedNoACL || r.Reason == api.RefusedNoTarget), keepRefusals
		if r.Reason == api.RefusedUnavailable {
			keep = keepPassing
		}
		if !granted && time.Since(r.Last) < keep {
			recent = append(recent, r.RefusedLogin)
		}
	}
	return recent
}
