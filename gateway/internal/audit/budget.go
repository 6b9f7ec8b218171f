package audit

import (
	"maps"
	"math"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// A token may add budgetBytes to the log at once, which is about 50,000 ordinary entries, and then
// budgetRate bytes per second.
const (
	budgetBytes = 16 << 20
	budgetRate  = 512
)

// budgets limits what each token adds to the log. A token beyond its budget is refused, because
// leaving its requests out would let it hide them.
type budgets struct {
	mu sync.Mutex
	// full is when each principal's budget will be whole again. Requests that were admitted together
	// may overdraw it; the wait is then longer.
	full map[string]time.Time
}

func (b *budgets) charge(principal string, bytes int) {
	if principal == "@socket" { // whoever can open it can also edit the files
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(b.full, func(_ string, t time.Time) bool { return t.Before(now) })
	from, ok := b.full[principal]
	if !ok {
		from = now
	}
	if b.full == nil {
		b.full = map[string]time.Time{}
	}
	b.full[principal] = from.Add(time.Duration(bytes) * time.Second / budgetRate)
}

func (b *budgets) check(principal string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	full, ok := b.full[principal]
	if wait := time.Until(full) - budgetBytes/budgetRate*time.Second; ok && wait > 0 {
		return api.Errorf(api.CodeUnavailable, "%s has made too many requests for the audit log of this node: retry in %.0f s",
			principal, math.Ceil(wait.Seconds())).Because(api.ReasonLimitReached)
	}
	return nil
}
