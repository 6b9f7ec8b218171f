package parttest

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// host is the Host of each part. It supports neither rollbacks nor a second epoch.
type host struct{ *Volume }

func (h host) Stamp(m *home.Meta)         { m.Epoch, m.Generation = 1, 1 }
func (h host) MapDamaged(err error) error { return err }

func (h host) Passed(lsn uint64) {
	recs, _ := h.Destage.Drop(lsn)
	h.mu.Lock()
	for _, r := range recs {
		if r.IsWrite() {
			h.dirty.RemoveUpTo(r.Offset/work.SectorBytes, r.Length/work.SectorBytes, lsn)
			delete(h.payloads, r.LSN)
		}
	}
	h.mu.Unlock()
	h.Destage.Notify()
}

func (h host) Dirty(start, sectors uint64, out []extent.Extent) []extent.Extent {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dirty.Lookup(start, sectors, out)
}

func (h host) WithCompleteMap(_ *work.Timeout, lookup func() error) error { return lookup() }
func (h host) FreeDownloads() bool                                        { return false }
func (h host) Relative(uuid.UUID) *tier.Tier                              { return nil }
func (h host) Pending() (int64, bool)                                     { return 0, false }

func (h host) Missing(ctx context.Context, x *extent.Extent, cause error) error {
	return h.Integrity.Missing(ctx, x, cause)
}

func (h host) Attach(ctx context.Context) error {
	want := volumelog.Want{Epoch: 1, Generation: 1, Writer: h.identity, Attributes: h.Home.Attributes(h.Env.Size.Load())}
	w, state, err := volumelog.Attach(ctx, h.Home.Bucket, h.Env.ID, want, volumelog.Replay{Keys: h.Home.Keys})
	if err == nil {
		h.Home.Attached(w, state, 0)
		h.Destage.Attached()
	}
	return err
}

func (h host) Stored(ctx context.Context, o home.Object, b *volumelog.Builder) {
	h.Tier.Learn(o.Header)
	h.Tier.Admit(ctx, o.Extents, b)
}

func (h host) Applied(o *home.Object, _ bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.applied != nil {
		h.applied(o)
	}
}

func (h host) Fatal(_ context.Context, err error) error {
	if errors.Is(err, volumelog.ErrFenced) {
		return h.Integrity.Fenced(err)
	}
	return nil
}

func (h host) Fence(err error) {
	h.Env.Down.Store(&work.Outage{State: work.Fenced, Err: err})
	h.Destage.Notify()
}

func (h host) Advance(ctx context.Context) error {
	h.Note(destage.Effect{})
	return h.AwaitUploads(ctx)
}

func (h host) KeepsHistory() bool                        { return false }
func (h host) Pressed() bool                             { return false }
func (h host) LoadRollback(context.Context, uint64) bool { return false }
func (h host) RenewEpoch()                               { h.t.Error("the epoch cannot be renewed") }
func (h host) Current() error                            { return nil }
func (h host) Bridged()                                  {}
func (h host) Repair(context.Context) (int64, error)     { return 0, nil }
func (h host) Sweep()                                    {}

func (h host) Writers(func(uint64, func(volumelog.Identity) bool) bool) {}

// source reads payloads from memory. Each record has a segment of its own, numbered by its LSN.
type source struct{ v *Volume }

func (s source) Read(pieces []journal.Piece, _ func(at, n int64)) error {
	for _, p := range pieces {
		for _, into := range p.Into {
			if err := s.ReadAt(p.Loc, p.Off, into); err != nil {
				return err
			}
			p.Off += int64(len(into))
		}
	}
	return nil
}

func (s source) ReadAt(loc journal.Location, off int64, p []byte) error {
	s.v.mu.Lock()
	defer s.v.mu.Unlock()
	payload, ok := s.v.payloads[loc.Segment]
	if !ok {
		return journal.ErrReleased
	}
	copy(p, payload[int64(loc.Block)*journal.BlockSize+off:])
	return nil
}
