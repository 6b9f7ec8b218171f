package audit

import (
	"maps"
	"net"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// allowance is a number of entries at once, and the time in which one more is earned.
type allowance struct {
	burst int
	every time.Duration
}

// All callers without a valid token share one perCaller allowance. Each of their addresses gets a
// tenth of it, so that one flood does not hide the others.
var (
	perCaller  = allowance{200, time.Minute}
	perAddress = allowance{20, 10 * time.Minute}
)

// isRefusal reports whether a request was refused for lack of permission.
func isRefusal(e api.AuditEntry) bool {
	switch api.Reason(e.Outcome) {
	case api.Reason(api.CodeDenied), api.Reason(api.CodeForbidden), api.ReasonOutOfScope, api.ReasonSocketOnly:
		return true
	}
	return false
}

// refusals limits the entries of refused requests. Those changed nothing, so the excess is only counted.
type refusals struct {
	mu      sync.Mutex
	full    map[string]time.Time // when each caller's and address's allowance will be whole again
	omitted map[string]int       // by caller, since its last entry
}

// admit reports whether a refusal is to be recorded, and how many of that caller's were not.
func (r *refusals) admit(e api.AuditEntry) (omitted int, ok bool) {
	limits := map[string]allowance{e.Principal: perCaller}
	if e.Principal == api.UnknownCaller {
		address, _, _ := net.SplitHostPort(e.Remote) // callers without an address share the empty one
		limits[e.Principal+" "+address] = perAddress
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.full == nil {
		r.full, r.omitted = map[string]time.Time{}, map[string]int{}
	}
	now := time.Now()
	for key, a := range limits {
		if r.full[key].Sub(now) > time.Duration(a.burst-1)*a.every {
			r.omitted[e.Principal]++
			return 0, false
		}
	}
	maps.DeleteFunc(r.full, func(_ string, t time.Time) bool { return t.Before(now) })
	for key, a := range limits {
		r.full[key] = now.Add(max(0, r.full[key].Sub(now)) + a.every)
	}
	omitted = r.omitted[e.Principal]
	delete(r.omitted, e.Principal)
	return omitted, true
}
