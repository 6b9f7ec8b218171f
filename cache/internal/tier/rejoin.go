package tier

import (
	"context"
	"slices"

	"github.com/isergate/isergate/cache/internal/home"
	history "github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A node that has missed collected objects replaces its map with a checkpoint. This file decides
// whether the cached data can stay. See "Returning nodes" in DESIGN.md.

// Rejoin prepares to replace the home map with that of checkpoint m. If it can prove that m continues
// the map's history, it frees the data that has changed, and returns a function that takes the place of
// Reset. Otherwise that function is nil. The caller calls release once the new map is loaded.
func (t *Tier) Rejoin(ctx context.Context, m *volumelog.Manifest) (adopt, release func()) {
	at, release := t.home.At(), func() {}
	if loading := t.home.Loading(); loading != nil { // the lineage is already that of a failed load
		at.Position, at.LSN = loading.Position, loading.LSN
	} else if at.Loading {
		return nil, release
	}
	var writers []home.EpochWriter
	if !at.Loading && t.home.Empty() {
		// Only data that was cached after the map's last save can be here.
		if !t.doubts.any() {
			return nil, release
		}
		writers = extend(nil, volumelog.ReadAncestry(ctx, t.home.Bucket, m, t.home.Keys, m.Epoch))
	} else if own := t.lineage.upTo(at.LSN); len(own) > 0 && m.LSN >= at.LSN {
		terms := volumelog.ReadAncestry(ctx, t.home.Bucket, m, t.home.Keys, own[len(own)-1].Epoch)
		writers = continued(own, at, terms)
		if writers == nil {
			t.env.Log.Info("emptying the volume's read cache: no record shows that the bucket continues this node's history", "lsn", at.LSN)
		} else if !at.Loading && t.HasDisk() {
			release = t.outdateTo(ctx, m)
		}
	}
	if writers == nil {
		return nil, release
	}
	return func() {
		t.lineage.load(home.Meta{Lineage: writers})
		t.node.Memory.DropVolume(t.env.ID) // its frames have no versions
		t.node.pool.Save()
		t.Rewarm()
		t.Refill()
	}, release
}

// continued returns the lineage of a checkpoint with the given ancestry, or nil unless that includes
// all of the map at. own lists the writers of the map's data.
func continued(own []home.EpochWriter, at home.Meta, ancestry history.Lineage) []home.EpochWriter {
	newest := termOf(own[len(own)-1])
	if !ancestry.Has(newest) {
		return nil
	}
	terms := ancestry.From(newest.Epoch)
	generation := terms[0].Generation
	for _, term := range terms[1:] {
		if term.Epoch <= at.Position.Epoch { // the map has passed it, and it has written no data
			generation = term.Generation
		} else if term.Kept < at.LSN || !history.SameRestore(generation, term.Generation) {
			return nil
		}
	}
	for i, w := range slices.Backward(own) {
		if ancestry.Locate(termOf(w)) == history.Forked { // no version may name this writer again
			return extend(own[i+1:], terms[1:])
		}
	}
	return extend(own, terms[1:])
}

// extend appends terms to a list of writers. Each takes the LSNs after those that it has kept.
func extend(writers []home.EpochWriter, terms history.Lineage) []home.EpochWriter {
	l := lineage{writers: writers}
	for _, term := range terms {
		w := home.EpochWriter{Epoch: term.Epoch, Nonce: uint64(term.Writer), First: term.Kept + 1}
		if len(l.writers) == 0 {
			w.First = 0
		}
		l.add(w)
	}
	return l.writers
}

func termOf(w home.EpochWriter) history.Point {
	return history.Point{Epoch: w.Epoch, Writer: history.Writer(w.Nonce)}
}
