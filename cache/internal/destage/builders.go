package destage

import (
	"context"
	"slices"
	"sync"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Builder builds one object at a time.
type Builder struct {
	volumelog.Builder
	pieces  []journal.Piece // to read from the journal
	into    [][]byte        // their destinations
	flow    fair.Flow       // that has taken it
	doubled bool            // its second buffer holds a slot
	sending sending
}

// Builders bounds and reuses the memory of the objects that are being built or sent to one bucket.
// The last builder that was returned is taken first, because it may be in the processor's cache.
type Builders struct {
	size  int
	slots *fair.Slots // one per builder that is in use; a doubled builder has retired another

	mu      sync.Mutex // guards what follows
	idle    []*Builder
	doubled int
	rates   rates
}

// NewBuilders returns a pool of n builders.
func NewBuilders(n int) *Builders { return &Builders{size: n, slots: fair.NewSlots(n)} }

// Take waits for a builder, in the share of the context's volume.
func (c *Builders) Take(ctx context.Context) (*Builder, error) {
	flow := fair.FlowOf(ctx)
	if err := c.slots.Acquire(ctx, flow); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.assertMemoryLocked()
	last := len(c.idle) - 1
	if last < 0 {
		return &Builder{flow: flow}, nil
	}
	b := c.idle[last]
	c.idle, b.flow = c.idle[:last], flow
	return b, nil
}

// Give returns a builder. One that has grown a large buffer for compression or encryption leaves its
// slot taken for good, so that fewer builders share the same memory.
func (c *Builders) Give(b *Builder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rates.sent(b.sending)
	b.sending = sending{}
	switch {
	case b.doubled || b.EncodedCapacity() < 1<<20:
		c.idle = append(c.idle, b)
	case c.doubled < c.size/2:
		if i := slices.IndexFunc(c.idle, func(b *Builder) bool { return !b.doubled }); i >= 0 {
			c.idle = slices.Delete(c.idle, i, i+1)
		}
		b.doubled, c.doubled, c.idle = true, c.doubled+1, append(c.idle, b)
		c.slots.Retire(b.flow)
		return
	}
	c.slots.Release(b.flow)
}
