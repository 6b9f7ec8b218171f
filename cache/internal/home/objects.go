package home

import (
	"context"
	"errors"
	"path"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrShortObject means that an object is too short for an extent of the map.
var ErrShortObject = errors.New("the object ends before the extent does")

// IsDamage reports whether a read failed because its object is missing or corrupt.
func IsDamage(err error) bool {
	return errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, ErrShortObject)
}

// IsUnreadable reports whether a read failed because of its object, so that retries cannot help.
func IsUnreadable(err error) bool {
	return IsDamage(err) || errors.Is(err, objectstore.ErrArchived)
}

// SetAncestors takes a clone's ancestors from its table, before the map answers lookups.
func (h *Home) SetAncestors(t *volumelog.SnapshotTable) {
	if ancestors := t.Value().Ancestors; len(ancestors) > 0 {
		h.ancestors.Store(&volumelog.SnapshotTable{Ancestors: ancestors})
	}
}

// Inherited reports whether the objects of an epoch belong to an ancestor.
func (h *Home) Inherited(epoch uint64) bool {
	a := h.ancestors.Load()
	return a != nil && a.Inherited(epoch)
}

// HasSnapshot reports whether the map has applied the record that took a snapshot, and still lists it.
// A snapshot that a restore has recovered from a clone's pin has no LSN, and does not count.
func (h *Home) HasSnapshot(id uuid.UUID, lsn uint64) bool {
	all := h.At().Snapshots.All()
	for i := range all {
		if all[i].LSN == lsn && all[i].ID == id {
			return true
		}
	}
	return false
}

// ObjectVolume returns the volume that holds the objects of an epoch. Object keys, checksums
// and encryption keys all follow from it.
func (h *Home) ObjectVolume(epoch uint64) uuid.UUID {
	if a := h.ancestors.Load(); a != nil {
		return a.Resolve(h.env.ID, epoch)
	}
	return h.env.ID
}

// ObjectKey returns the key of a data object that the map refers to.
func (h *Home) ObjectKey(p volumelog.Position) string {
	return volumelog.LogKey(h.ObjectVolume(p.Epoch), p)
}

// Remember keeps the frame table of an object, which saves a GET when it is read.
func (h *Home) Remember(header *volumelog.Header) { h.opt.Tables.Add(header) }

func (h *Home) reader() volumelog.Reader {
	return volumelog.Reader{Keys: h.Keys, Tables: h.opt.Tables}
}

// ReadFrames returns the payload of n frames, starting with the one that holds loc.
func (h *Home) ReadFrames(ctx context.Context, loc volumelog.Location, n int, into []byte) ([]byte, error) {
	first, _ := loc.Frame()
	return h.reader().ReadFrames(ctx, h.Bucket, h.ObjectVolume(loc.Epoch), loc, first, n, into)
}

// FetchFrames is ReadFrames that leaves the decoding to the caller, and also reads thinned objects.
func (h *Home) FetchFrames(ctx context.Context, loc volumelog.Location, n int, into []byte) (*volumelog.Frames, error) {
	first, _ := loc.Frame()
	return h.reader().FetchData(ctx, h.Bucket, h.ObjectVolume(loc.Epoch), loc, first, n, into)
}

// Intact reads one data object. An error means that the bucket gave no answer.
func (h *Home) Intact(ctx context.Context, p volumelog.Position) (bool, error) {
	err := h.reader().VerifyData(ctx, h.Bucket, h.ObjectVolume(p.Epoch), p)
	if errors.Is(err, objectstore.ErrCorrupt) {
		return false, nil
	}
	return err == nil, err
}

// ListLog returns the positions of the log objects before end, in ascending order.
func (h *Home) ListLog(ctx context.Context, end volumelog.Position) (log []volumelog.Position, _ error) {
	const most = 1000
	prefix := path.Dir(path.Dir(volumelog.LogKey(h.env.ID, end))) + "/"
	for after := ""; ; {
		page, err := h.Bucket.List(ctx, prefix, after, most)
		for _, o := range page {
			if p := volumelog.ParseKey(o.Key).Log; !p.IsZero() && p.Before(end) {
				log = append(log, p)
			}
			after = o.Key
		}
		if err != nil || len(page) < most {
			return log, err
		}
	}
}
