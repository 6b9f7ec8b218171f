package tier

import (
	"context"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// LastWriter returns the newest epoch whose writer the tier has learned, or 0, and a test for that
// writer.
func (t *Tier) LastWriter() (epoch uint64, is func(volumelog.Identity) bool) {
	all := t.lineage.save()
	if len(all) == 0 {
		return 0, func(volumelog.Identity) bool { return true }
	}
	last := all[len(all)-1]
	return last.Epoch, func(w volumelog.Identity) bool { return xxh3.Hash(w.Nonce[:]) == last.Nonce }
}

// Settle waits until the cache's disk has applied what is queued for it.
func (t *Tier) Settle(ctx context.Context) { t.node.disk.Wait(ctx) }
