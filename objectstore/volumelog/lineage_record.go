package volumelog

import (
	"context"

	"github.com/isergate/isergate/internal/lineage"
)

// recordLineage holds a writer's last terms, ending with its own, in its open object and its
// checkpoints. An open object with it still has only HeaderBlock bytes; a larger one would pass for data.
const recordLineage = RecordOptional | 2

// recordedBy returns the lineage that the writer of h has stored with it, or nil.
func recordedBy(h *Header) lineage.Lineage {
	for _, r := range h.Records {
		if r.Type != recordLineage {
			continue
		}
		// Callers of WriteMap may store optional records of any type.
		if l, err := lineage.Decode(r.Data); err == nil && l.Last().At(0) == termOf(h).At(0) {
			l[len(l)-1].Node = h.Writer.Node
			return l
		}
	}
	return nil
}

// lineageOf returns the lineage of the term that h is about to open, and records it in h if the
// caller allows that.
func (w *walker) lineageOf(ctx context.Context, h *Header) (lineage.Lineage, error) {
	own := termOf(h)
	own.Unused, own.Skipped = uint64(w.skipped), w.skipped
	terms := w.terms.Continue(own)
	if !w.recordsLineage {
		return terms, nil
	}
	if w.termsUnread {
		open, err := w.readFirst(ctx, terms[0].Epoch)
		if err == nil {
			err = w.replay.Keys.authenticateHeader(ctx, w.b, open)
		}
		if err == nil && open.Kind == KindOpen {
			terms = lineage.Lineage{termOf(open)}.Adopt(recordedBy(open)).Adopt(terms)
		} else if err != nil && !unreadable(err) { // without that object, the record begins later
			return nil, err
		}
	}
	h.Format, h.Records = Format3, []Record{{Type: recordLineage, Data: terms.Encode()}}
	return terms, nil
}

// readFirst reads the first object of an epoch. It remembers an open object, which never changes.
func (w *walker) readFirst(ctx context.Context, epoch uint64) (*Header, error) {
	if w.lastOpen != nil && w.lastOpen.Epoch == epoch {
		return w.lastOpen, nil
	}
	h, err := readHeader(ctx, w.b, w.id, Position{Epoch: epoch}, -1)
	if err == nil && h.Kind == KindOpen {
		w.lastOpen = h
	}
	return h, err
}

// disowns reports whether h opens a term that does not descend from the writes that the walker has
// read. After a rollback, the LSNs of two histories may join by chance.
func (w *walker) disowns(h *Header) bool {
	written := w.terms.From(w.written)
	if h.Kind != KindOpen || w.written == 0 || len(written) == 0 {
		return false
	}
	return !written[0].Substitute && recordedBy(h).Locate(written[0].At(0)) == lineage.Forked
}
