package recovery

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestSpentBudgetIsNoVerdict(t *testing.T) { synctest.Test(t, testSpentBudget) }

func testSpentBudget(t *testing.T) {
	try := func(limit int64) (int64, error) {
		b := &reader{Bucket: objectstore.NewMem(), limit: limit}
		_, err := volumelog.Receipt{Volume: uuid.New()}.Try(t.Context(), b, nil, rand.New(rand.NewPCG(1, 1)))
		return b.requests.Load(), err
	}
	needed, err := try(maxRequests)
	if !errors.Is(err, volumelog.ErrBadCopy) {
		t.Fatalf("an empty bucket: %v", err)
	}
	for limit := range needed {
		if _, err := try(limit); !errors.Is(err, errBudget) || errors.Is(err, volumelog.ErrBadCopy) {
			t.Errorf("with %d of %d requests: %v", limit, needed, err)
		}
	}
}
