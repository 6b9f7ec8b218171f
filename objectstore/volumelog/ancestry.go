package volumelog

import (
	"context"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
)

// ReadAncestry returns the terms that have led to a checkpoint, ending with its writer's. Each term
// but the first has taken over the log of the one before it, at the LSN Kept.
//
// Unlike ReadLineage, it uses only what the writers have recorded, so it cannot mix two histories. It
// makes a request only if the checkpoint's own record begins after the epoch from. The result begins
// later than that if a record is missing or cannot be read.
func ReadAncestry(ctx context.Context, b objectstore.Bucket, m *Manifest, keys *Keys, from uint64) lineage.Lineage {
	terms := recordedBy(ownerOf(m))
	if terms == nil {
		return unbroken(lineage.Lineage{termOf(ownerOf(m))})
	}
	for b = steady(b); terms[0].Epoch > from; {
		open, err := readHeader(ctx, b, m.Volume, Position{Epoch: terms[0].Epoch}, -1)
		if err == nil {
			err = keys.authenticateHeader(ctx, b, open)
		}
		if err != nil {
			break
		}
		older := recordedBy(open)
		if len(older) < 2 || older.Last().At(0) != terms[0].At(0) {
			break
		}
		terms = append(older, terms[1:]...)
	}
	return unbroken(terms)
}

// unbroken returns the last terms, as far back as each has a known writer and a known successor.
func unbroken(l lineage.Lineage) lineage.Lineage {
	for i := len(l) - 1; i >= 0; i-- {
		t := l[i]
		if t.Writer == 0 || t.Substitute {
			return l[i+1:]
		}
		if i == 0 || !t.KeptKnown || t.Epoch-t.Unused != l[i-1].Epoch+1 {
			return l[i:]
		}
	}
	return nil
}
