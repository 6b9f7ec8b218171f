package tier

import (
	"context"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore/volumelog"
)

func hasNonce(hash uint64) func(volumelog.Identity) bool {
	return func(w volumelog.Identity) bool { return xxh3.Hash(w.Nonce[:]) == hash }
}

// Settle waits until the cache's disk has applied what is queued for it.
func (t *Tier) Settle(ctx context.Context) { t.node.settle(ctx) }

// Writers yields the epochs whose data objects this node has seen, newest first, each with a test of its writer.
func (t *Tier) Writers(yield func(epoch uint64, wrote func(volumelog.Identity) bool) bool) {
	for _, w := range slices.Backward(t.lineage.save()) {
		// An entry that begins at 0 stands for a checkpoint, or for the map of an older release.
		if w.First == 0 || !yield(w.Epoch, hasNonce(w.Nonce)) {
			return
		}
	}
}
