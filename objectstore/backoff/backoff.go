// Package backoff spaces out retries. It depends on the standard library only, and every layer of
// the module may import it.
package backoff

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"
)

// Backoff yields exponentially growing delays with jitter. It is not safe for concurrent use.
type Backoff struct {
	first, limit, bound time.Duration
}

// New returns a Backoff whose upper bound starts at first and doubles up to limit.
func New(first, limit time.Duration) Backoff {
	return Backoff{first: first, limit: limit, bound: first}
}

// Next returns a random delay between half of the current bound and the bound, and raises the bound.
func (b *Backoff) Next() time.Duration {
	d := b.bound
	b.bound += min(d, b.limit-d)
	var random [8]byte
	rand.Read(random[:]) // tests can seed this source, unlike that of math/rand/v2
	return d - time.Duration(binary.LittleEndian.Uint64(random[:])%uint64(d/2+1))
}

// Reset returns to the first bound.
func (b *Backoff) Reset() { b.bound = b.first }

// Wait sleeps for the next delay. It returns the context's error if that ends first.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Sleep waits for d. It returns the context's error if that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
