package audit

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entry = 2 << 10
		var b budgets
		spend := func(principal string) (bytes int) {
			for ; bytes < 2*budgetBytes && b.check(principal) == nil; bytes += entry {
				b.charge(principal, entry)
			}
			return bytes
		}
		for _, principal := range []string{"csi", "@token-file"} {
			if got := spend(principal); got != budgetBytes+entry || api.ReasonOf(b.check(principal)) != api.ReasonLimitReached {
				t.Errorf("%s added %d bytes at once: %v", principal, got, b.check(principal))
			}
		}
		if spend("@socket") < 2*budgetBytes {
			t.Error("the socket was refused")
		}
		time.Sleep(time.Hour)
		if got := spend("csi"); got != 3600*budgetRate {
			t.Errorf("%d bytes after an hour", got)
		}
		time.Sleep(retention)
		if got := spend("csi"); got != budgetBytes+entry || len(b.full) != 1 {
			t.Errorf("%d bytes after an idle week; %d budgets are kept", got, len(b.full))
		}
	})
}
