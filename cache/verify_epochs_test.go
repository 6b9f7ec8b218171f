package cache

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A rollback of the bucket has erased a takeover, after which the other owner uploaded once more.
func TestVerifyFindsAStrayLaterEpoch(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		r.churn(1)
		verify := func(damaged bool) {
			t.Helper()
			_, err := r.v.Verify(t.Context())
			if got := r.v.Status().BucketDamage; err != nil || strings.Contains(got, "later owner") != damaged {
				t.Fatalf("damage %q, %v", got, err)
			}
		}
		verify(false)
		key := volumelog.LogKey(r.v.ID(), volumelog.Position{Epoch: r.v.home.Writer().Epoch() + 4, Seq: 2})
		succeed(t, r.v.home.Bucket.PutIfAbsent(t.Context(), key, []byte("data")))
		verify(true)
		succeed(t, r.v.home.Bucket.Delete(t.Context(), key))
		verify(false)
	})
}
