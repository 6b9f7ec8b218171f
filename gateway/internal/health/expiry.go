package health

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const (
	day = 24 * time.Hour
	// warnAhead is the notice that an expiry gets. A short validity gets only its last quarter,
	// because automatic renewal usually happens with a third left.
	warnAhead = 30 * day
	// abandonedAfter is when an expired token is taken to be unused.
	abandonedAfter = 7 * day
)

// Expiry says that a validity is nearly over, is over or has not begun. Otherwise it returns "".
func Expiry(v api.Validity, now time.Time) string {
	const layout = "2006-01-02 15:04 MST"
	switch left := v.Until.Sub(now); {
	case left <= 0:
		return "expired on " + v.Until.UTC().Format(layout)
	case now.Before(v.From):
		return "is not valid before " + v.From.UTC().Format(layout)
	case left < min(warnAhead, v.Until.Sub(v.From)/4):
		return "expires on " + v.Until.UTC().Format(layout)
	}
	return ""
}

// SetCertificates records the certificates that this node serves.
func (m *Monitor) SetCertificates(all []api.Validity) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.certificates = all
}

// Certificates returns what SetCertificates has recorded. The caller must not modify it.
func (m *Monitor) Certificates() []api.Validity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certificates
}

func (e *evaluation) certificates(node string, all []api.Validity) {
	now := e.Overview.Time
	for _, v := range all {
		if state := Expiry(v, now); state != "" {
			f, _ := e.problem(api.ProblemCredentialExpiring, fmt.Sprintf("%s-%.8s", v.Name, node))
			f.on(node).Summary = fmt.Sprintf("The certificate %s of node %s %s.", v.Name, e.name(node), state)
			f.Next = "Check the clock. If it is right, replace the certificate and reload."
			if now.Before(v.From) || !now.Before(v.Until) {
				f.Severity = api.SeverityCritical
			}
		}
	}
}

// tokens ignores those of a day or less, which are meant to lapse. A token is valid before its
// creation, which a wrong clock may have dated.
func (e *evaluation) tokens() {
	now := e.Overview.Time
	for _, v := range e.Tokens {
		if state := Expiry(v, now); state != "" && now.After(v.From) && v.Until.Sub(v.From) > day {
			f, _ := e.problem(api.ProblemCredentialExpiring, "token-"+v.Name)
			f.Summary = fmt.Sprintf("The token %s %s.", v.Name, state)
			f.Next, f.Command = "Give its users a new token, and then revoke this one.", "isergate token list"
			if now.Sub(v.Until) > abandonedAfter {
				f.Severity, f.Action = api.SeverityNotice, api.ActionDismiss
			}
		}
	}
}
