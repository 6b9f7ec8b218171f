package simulation

import (
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// checkRecovery checks that a failure has a cause in the model, and that a proof is true.
func (t simTurn) checkRecovery() { t.checkRecoveryAgain(2) }

// checkRecoveryAgain repeats a proof that an upload of a rollback's survivor may have overtaken.
func (t simTurn) checkRecoveryAgain(repeats int) {
	c := t.c
	result, err := t.api.CheckRecovery(t.ctx, c.id)
	if !t.did(err) {
		return
	}
	for _, check := range result.Checks {
		b := Either(check.Mirror == "", c.bucket, t.otherBucket(c.bucket))
		t.tracef("  from %s: %s %s", b.name, check.Result, check.Detail)
		t.counts["recovery checks: "+check.Result]++
		foreign := check.Mirror != "" && c.takenOverIn(b)
		explained := foreign || t.lostPin(c.modelVolume, b)
		switch {
		case check.Result == api.RecoveryFailed && !c.mayFail() && !c.in(b).damaged && !c.mayBePurged(b) && !explained:
			t.failf("the recovery check of healthy %s has failed in bucket %s: %s", c, b.name, check.Detail)
		case check.Result == api.RecoveryProved && !c.lossAccepted && !c.mayBePurged(b):
			if r := t.checkStored(c.modelVolume, b); r.err != nil && repeats > 0 && len(c.in(b).survivors) > 0 {
				t.checkRecoveryAgain(repeats - 1)
				return
			} else if r.err != nil {
				t.failf("%s was proved restorable, but bucket %s restores %s", c, b.name, r)
			}
			t.counts["check: a proved volume restores"]++
		}
	}
}

// takenOverIn reports whether a site may have taken the volume or an ancestor over in a mirror.
func (v *modelVolume) takenOverIn(b *modelBucket) bool {
	for _, c := range v.copies {
		if c.contested[b.index] {
			return true
		}
	}
	return v.in(b).owner != nil || v.parent != nil && v.parent.takenOverIn(b)
}
