package audit

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestRefusalsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		flood := func(principal string, address func(int) string) (admitted int) {
			for i := range 1000 {
				if _, ok := r.admit(api.AuditEntry{Principal: principal, Remote: fmt.Sprint(address(i), ":", i)}); ok {
					admitted++
				}
			}
			return admitted
		}
		one, many := func(int) string { return "host" }, func(i int) string { return fmt.Sprint("host", i) }
		if got := flood(api.UnknownCaller, one); got != perAddress.burst {
			t.Errorf("one address added %d entries", got)
		}
		if got := flood(api.UnknownCaller, many); got != perCaller.burst-perAddress.burst || len(r.full) > perCaller.burst {
			t.Errorf("many addresses added %d entries, and %d allowances are kept", got, len(r.full))
		}
		if got := flood("reader", one); got != perCaller.burst {
			t.Errorf("a token added %d entries", got)
		}
		time.Sleep(time.Hour)
		if omitted, ok := r.admit(api.AuditEntry{Principal: "reader"}); !ok || omitted != 1000-perCaller.burst {
			t.Errorf("after the flood: %d, %t", omitted, ok)
		}
		if got := flood("reader", one); got != 59 {
			t.Errorf("%d more entries after an hour", got)
		}
	})
}

func TestRefusalsBeyondTheLimitReachNoLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var process strings.Builder
		l := New(t.TempDir(), "n", slog.New(slog.NewTextHandler(&process, nil)))
		for range 1000 {
			l.Record(api.AuditEntry{Principal: api.UnknownCaller, Remote: "192.0.2.1:1", Outcome: "denied"})
		}
		entries, err := l.Latest()
		if lines := strings.Count(process.String(), "remote=192.0.2.1:1"); err != nil || len(entries) != perAddress.burst || lines != len(entries) {
			t.Errorf("%d entries and %d lines: %v", len(entries), lines, err)
		}
	})
}

func TestRefusalsDisplaceNoOtherEntry(t *testing.T) {
	var v view
	v.add(api.AuditEntry{Principal: "reader", Outcome: "forbidden"})
	for range latestEntries + earlierEntries {
		v.add(api.AuditEntry{Principal: "ops", Outcome: "ok"})
	}
	for i := range 5000 {
		v.add(api.AuditEntry{Principal: api.UnknownCaller, Action: fmt.Sprint(i), Outcome: "denied"})
	}
	count := map[string]int{}
	for _, e := range v.entries() {
		count[e.Principal]++
	}
	if count["reader"] != 1 || count["ops"] != latestEntries+earlierEntries || count[api.UnknownCaller] != refusedEntries-1 {
		t.Errorf("entries by caller: %v", count)
	}
}
