package reserve

import (
	"context"
	"crypto/rand"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
)

const (
	recheckAfter = 5 * time.Minute  // for so long, no other node is assumed to have used the reserve
	retryAfter   = 10 * time.Second // after a failure other than a full store
	listTimeout  = 2 * time.Second  // uploads wait for the listing
)

// Keeper is a bucket that creates and restores the reserve ahead of ordinary uploads, so that these
// never take its room. It makes no requests while nothing is uploaded. Safe for concurrent use.
type Keeper struct {
	objectstore.Bucket
	restoring chan struct{} // a lock

	mu      sync.Mutex // guards the rest
	pieces  int        // of a complete reserve
	checked time.Time  // when it was last found complete; zero: it may have been used since
	doubts  int        // how often checked was cleared
	wanted  int        // the most pieces that Grow was asked for
	growing bool       // a call of Grow is storing them
}

// Keep returns b with a reserve.
func Keep(b objectstore.Bucket) *Keeper {
	return &Keeper{Bucket: b, restoring: make(chan struct{}, 1), pieces: minPieces}
}

// PutIfAbsent implements objectstore.Bucket. Unless ctx comes from Use, it returns ErrFull while the
// store has no room for the whole reserve.
func (k *Keeper) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if !Usable(ctx) {
		if err := k.restore(ctx); err != nil {
			return err
		}
	}
	err := k.Bucket.PutIfAbsent(ctx, key, body)
	if errors.Is(err, objectstore.ErrFull) {
		k.doubt() // another node may now use the reserve
	}
	return err
}

// Delete implements objectstore.Bucket.
func (k *Keeper) Delete(ctx context.Context, keys ...string) error {
	if len(keys) > 0 && strings.HasPrefix(keys[0], Prefix) {
		defer k.doubt()
	}
	return k.Bucket.Delete(ctx, keys...)
}

func (k *Keeper) doubt() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.checked, k.doubts = time.Time{}, k.doubts+1
}

func (k *Keeper) state() (complete bool, pieces, doubts int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.checked.IsZero() && time.Since(k.checked) < recheckAfter, k.pieces, k.doubts
}

// restore completes the reserve, and returns an error only if the store is full. After any other
// failure the caller's own request finds out whether the store works.
func (k *Keeper) restore(ctx context.Context) error {
	if complete, _, _ := k.state(); complete {
		return nil
	}
	select {
	case k.restoring <- struct{}{}:
		defer func() { <-k.restoring }()
	case <-ctx.Done():
		return nil
	}
	complete, pieces, doubts := k.state()
	if complete {
		return nil
	}
	err := k.fill(ctx, pieces)
	if errors.Is(err, objectstore.ErrFull) {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.doubts == doubts && ctx.Err() == nil {
		if k.checked = time.Now(); err != nil {
			k.checked = k.checked.Add(retryAfter - recheckAfter)
		}
	}
	return nil
}

// Grow enlarges the reserve to at least the given size. A reserve never shrinks. If another call is
// running, that one does the work and this one returns at once.
func (k *Keeper) Grow(ctx context.Context, bytes int64) error {
	pieces := 0
	for ; bytes > 0 && pieces < maxPieces; pieces++ {
		bytes -= pieceBytes(pieces)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.wanted = max(k.wanted, pieces); k.growing {
		return nil
	}
	k.growing = true
	defer func() { k.growing = false }()
	for k.pieces < k.wanted {
		pieces = k.wanted
		k.mu.Unlock()
		err := k.fill(ctx, pieces)
		k.mu.Lock()
		if err != nil {
			return err
		}
		k.pieces = pieces
	}
	return nil
}

// fill stores those of the first pieces that are missing.
func (k *Keeper) fill(ctx context.Context, pieces int) error {
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	listed, err := k.List(listing, Prefix, "", maxPieces)
	if err != nil {
		return err
	}
	put := func(i int) error {
		body := make([]byte, pieceBytes(i))
		rand.Read(body) // the store may compress or deduplicate
		// ctx may carry the checksum of the upload that waits for the reserve.
		own := objectstore.WithChecksum(ctx, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
		if err := k.Bucket.PutIfAbsent(own, pieceKey(i), body); !errors.Is(err, objectstore.ErrExists) {
			return err
		}
		return nil
	}
	var missing []int
	for i := range pieces {
		if !slices.ContainsFunc(listed, func(o objectstore.Info) bool { return o.Key == pieceKey(i) }) {
			missing = append(missing, i)
		}
	}
	// The first goes alone, so that a full store costs one request.
	for batch := 1; len(missing) > 0; batch = min(len(missing), 8) {
		var puts errgroup.Group
		for _, i := range missing[:batch] {
			puts.Go(func() error { return put(i) })
		}
		if err := puts.Wait(); err != nil {
			return err
		}
		missing = missing[batch:]
	}
	return nil
}
