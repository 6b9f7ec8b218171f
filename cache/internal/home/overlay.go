package home

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Overlay says how the pages of a shared map relate to the layers under them. It is part of a stored
// format, and zero for a private map, whose pages hold everything.
type Overlay struct {
	// Since is the position from which the pages hold every change, discards included.
	Since volumelog.Position `json:"since"`
	// Base is the manifest of the map at Since. Without one, the pages still hold the whole map.
	Base     []byte `json:"base,omitempty"`
	Unpruned bool   `json:"unpruned,omitempty"` // the pages may also hold changes that Base has
	// Applied tells the checkpoints of the map's own history from those of a diverged bucket.
	Applied []Applied `json:"applied,omitempty"`

	manifest *volumelog.Manifest // Base, decoded
}

// Applied is how far the map holds the objects of one epoch.
type Applied struct {
	Writer uuid.UUID          `json:"writer"` // its nonce
	End    volumelog.Position `json:"end"`
}

// maxApplied bounds the epochs that a map remembers. A checkpoint is due after half as many.
const maxApplied = 32

func (o *Overlay) shared() bool { return !o.Since.IsZero() }

// note records that the map has reached a. Copies of o stay as they are.
func (o *Overlay) note(a Applied) {
	kept := slices.DeleteFunc(slices.Clone(o.Applied), func(b Applied) bool { return b.End.Epoch == a.End.Epoch || b.End.Before(o.Since) })
	o.Applied = append(kept[max(0, len(kept)+1-maxApplied):], a)
}

// follows reports whether the pages hold all changes since m, which can therefore be their base.
func (o *Overlay) follows(m *volumelog.Manifest) bool {
	return o.shared() && m.Layered && !m.Before(o.Since) && slices.ContainsFunc(o.Applied, func(a Applied) bool {
		return a.Writer == m.Writer.Nonce && a.End.Epoch == m.Epoch && m.Seq <= a.End.Seq
	})
}

// A hole hides the base where a range was discarded. The pages drop zeros, so it is a repeated block
// in the object that discarded it, with a header length of 0, which no object has.
func isHole(x *extent.Extent) bool { return x.Kind == extent.Same && x.Loc.Header == 0 }

func isZero(x extent.Extent) bool { return x.Kind == extent.Zero }

// withHoles returns the extents of o with holes for its zeros. It joins consecutive discards.
func (o Object) withHoles() []extent.Extent {
	list := make([]extent.Extent, 0, len(o.Extents))
	for _, x := range o.Extents {
		if isZero(x) {
			x.Kind, x.Loc = extent.Same, extent.Location{Epoch: uint32(o.Header.Epoch), Ref: o.Header.Seq, Block: 1}
			if n := len(list) - 1; n >= 0 && isHole(&list[n]) && list[n].End() == x.Start && x.LSN-list[n].LSN <= 1 {
				list[n].Sectors, list[n].LSN = list[n].Sectors+x.Sectors, x.LSN
				continue
			}
		}
		list = append(list, x)
	}
	return list
}

// Prefetch fetches the parts of the base that Append needs for o, before the caller takes its locks.
func (h *Home) Prefetch(ctx context.Context, o Object) {
	base := h.retainBase()
	defer base.Release()
	if !base.Local() {
		_, _ = h.changesOf(ctx, o) // Append reports it
	}
}

// changesOf returns the extents that an object changes in the map as it is now. For a relocation, it may
// have to fetch parts of the base.
func (h *Home) changesOf(ctx context.Context, o Object) ([]extent.Extent, error) {
	changes, err := homemap.Object(o).Changes(func(start, n uint64, out []extent.Extent) ([]extent.Extent, error) {
		return h.fetchingLookup(ctx, start, n, out)
	})
	return changes, asDamage(err)
}

// Shared reports whether the map is large enough to rest on layers. Routine work must not walk it.
func (h *Home) Shared() bool {
	at := h.At()
	return at.Overlay.shared()
}

// Empty reports whether the map is known to have no extents.
func (h *Home) Empty() bool {
	used, err := h.Map.Exceeds(0)
	return err == nil && !used && !h.Shared()
}

// Shares reports whether the node would use the layers of a stored map instead of loading its entries.
func (h *Home) Shares(m *volumelog.Manifest) bool {
	return h.env.Format5() && m.Layered && (m.Summed || m.Entries > uint64(h.opt.PrivateExtents))
}

// shareIfLarge turns the pages of a private map that has grown into an overlay. The next stored map
// becomes their base.
func (h *Home) shareIfLarge() error {
	if !h.env.Format5() || h.Shared() {
		return nil
	}
	large, err := h.Map.Exceeds(h.opt.PrivateExtents)
	h.apply.Lock()
	defer h.apply.Unlock()
	if at := h.at; large && !at.Overlay.shared() && !at.Loading && !at.Position.IsZero() {
		if at.Overlay.Since = h.discarded; h.discarded.IsZero() {
			at.Overlay.Since = volumelog.Position{Epoch: 1}
		}
		at.Overlay.note(h.applied)
		h.setLocked(at)
	}
	return err
}
