package buckets

import (
	"context"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// afterListings calls a function after a number of listings.
type afterListings struct {
	objectstore.Bucket
	left int
	f    func()
}

func (b *afterListings) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	found, err := b.Bucket.List(ctx, prefix, after, limit)
	if b.left--; b.left == 0 {
		b.f()
	}
	return found, err
}

// A promotion knows the volume from the site's record, which can reach a mirror before the volume.
func TestFirstCopyThatBeginsDuringTheCheckIsNotRestored(t *testing.T) {
	for listings, begun := 1, true; begun; listings++ {
		id, store := uuid.New(), objectstore.NewMem()
		begun = false
		_, err := CheckBeforeRestore(t.Context(), &afterListings{store, listings, func() {
			begun = true
			for _, key := range []string{"incomplete/" + id.String() + ".mirror", volumelog.LogKey(id, volumelog.Position{Epoch: 1})} {
				if err := store.PutIfAbsent(t.Context(), key, []byte("x")); err != nil {
					t.Error(err)
				}
			}
		}}, id)
		if !errors.Is(err, ErrIncompleteCopy) && !errors.Is(err, volumelog.ErrNoVolume) {
			t.Errorf("with a copy that begins after %d listings: %v", listings, err)
		}
	}
}
