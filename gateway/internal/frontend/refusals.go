package frontend

import (
	"cmp"
	"fmt"
	"slices"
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
	maxNameBytes = 223 // RFC 7143, 4.2.7.1
	// One refusal raises an event at most every refusalAgain, and all of them refusalEvents a minute.
	refusalAgain  = time.Hour
	refusalEvents = 5
)

var _ iscsi.LoginObserver = (*Frontend)(nil)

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

var refusalReasons = map[pdu.LoginStatus]struct{ reason, text string }{
	pdu.LoginForbidden:   {api.RefusedNoACL, "the target has no ACL entry for it"},
	pdu.LoginAuthFailure: {api.RefusedAuthentication, "its CHAP user or secret is missing or wrong"},
	pdu.LoginNotFound:    {api.RefusedNoTarget, "there is no such target"},
}

// LoginEnded implements iscsi.LoginObserver. A successful login ends the initiator's entry.
func (f *Frontend) LoginEnded(initiator, target, address string, status pdu.LoginStatus) {
	why, refused := refusalReasons[status]
	if !refused && status != pdu.LoginSuccess {
		return
	}
	entry := api.RefusedLogin{
		Target: target[:min(len(target), maxNameBytes)], Initiator: initiator[:min(len(initiator), maxNameBytes)],
		Address: address, Reason: why.reason, Last: time.Now().UTC(),
	}
	if f.refusals.note(entry) {
		f.events.Emit("warning", "login_refused", uuid.Nil, fmt.Sprintf("initiator %q at %s was refused by target %q: %s",
			entry.Initiator, address, cmp.Or(entry.Target, "(discovery)"), why.text))
	}
}

// note records a refusal, or forgets one if it has no reason. It reports whether an event is due.
func (r *refusals) note(entry api.RefusedLogin) (announce bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var was refusal
	if i := slices.IndexFunc(r.list, func(x refusal) bool { return x.Target == entry.Target && x.Initiator == entry.Initiator }); i >= 0 {
		was = r.list[i]
		r.list = slices.Delete(r.list, i, i+1)
	}
	if entry.Reason == "" {
		return false
	}
	if minute := entry.Last.Truncate(time.Minute); !minute.Equal(r.minute) {
		r.minute, r.events = minute, 0
	}
	if announce = r.events < refusalEvents && (entry.Reason != was.Reason || entry.Last.Sub(was.announced) >= refusalAgain); announce {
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
		if time.Since(r.Last) < keepRefusals && (err != nil || r.Reason == api.RefusedAuthentication) {
			recent = append(recent, r.RefusedLogin)
		}
	}
	return recent
}
