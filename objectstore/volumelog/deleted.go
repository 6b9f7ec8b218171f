package volumelog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/reserve"
)

// ErrInUse means that a purge was refused because a gateway may still serve the volume.
var ErrInUse = errors.New("volumelog: the volume is not recorded as deleted")

const magicDeletion = "ISERGRET"

// Deletion records that a site has deleted a volume without purging it. It is stored at
// deleted/EPOCH/0, and counts only while that epoch's writer is the volume's last. Whoever serves
// the volume again opens a later epoch, so a late or outdated record never counts.
type Deletion struct {
	Volume     uuid.UUID `json:"volume"`
	Epoch      uint64    `json:"epoch"`
	Generation uint64    `json:"generation"`
	Nonce      uuid.UUID `json:"nonce"` // of the epoch's writer
	Time       time.Time `json:"time"`
}

func deletionPrefix(id uuid.UUID) string { return volumePrefix(id) + "deleted/" }

func deletionKey(id uuid.UUID, epoch uint64) string {
	return deletionPrefix(id) + Position{Epoch: epoch}.Path()
}

// PrepareDeletion returns the record for a volume that owner is about to delete, or nil if the
// volume has no log. It writes nothing. The error Is ErrNotOwner if a newer owner has the volume.
func PrepareDeletion(ctx context.Context, b objectstore.Bucket, id uuid.UUID, owner Owner) (*Deletion, error) {
	p := &purger{walker: walker{b: steady(b), id: id}, owner: owner}
	h, err := p.newestOwner(ctx)
	if h == nil {
		return nil, err
	}
	if p.last = h.Epoch; owner.Epoch != 0 && h.Epoch > owner.Epoch {
		return nil, fmt.Errorf("%w (node %v, epoch %d)", ErrNotOwner, h.Writer.Node, h.Epoch)
	}
	if err := p.checkOwner(ctx); err != nil {
		return nil, err
	}
	return &Deletion{Volume: id, Epoch: h.Epoch, Generation: h.Generation, Nonce: h.Writer.Nonce, Time: time.Now().UTC()}, nil
}

// Put stores the record. The caller must have given the volume up for good. It may be repeated.
func (d *Deletion) Put(ctx context.Context, b objectstore.Bucket) error {
	body, err := encodeRecord(magicDeletion, d)
	if err != nil {
		return err
	}
	key := deletionKey(d.Volume, d.Epoch)
	ctx = reserve.Use(ctx, reserve.PurgeBytes) // on a full store, the purge is likely to follow
	if err := putOnce(ctx, steady(b), key, body); err != nil && !errors.Is(err, errTaken) {
		return about("put", key, err)
	}
	return nil
}

// ReadDeletion returns the record that counts, or nil if the volume may be in use.
func ReadDeletion(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*Deletion, error) {
	w := &walker{b: steady(b), id: id}
	if recorded, err := w.b.List(ctx, deletionPrefix(id), "", 1); err != nil || len(recorded) == 0 {
		return nil, err
	}
	h, err := w.newestOwner(ctx)
	if h != nil {
		return deletionBy(ctx, w.b, id, h)
	}
	if unreadable(err) || errors.Is(err, ErrPurged) || errors.Is(err, ErrVersion) {
		err = nil
	}
	return nil, err
}

// newestOwner returns a header written by the volume's last owner, or nil if it had none.
func (w *walker) newestOwner(ctx context.Context) (*Header, error) {
	highest, err := w.highestEpoch(ctx)
	if err != nil {
		return nil, err
	}
	return w.lastOwner(ctx, highest)
}

// deletionBy returns the record that the writer of h has left, or nil.
func deletionBy(ctx context.Context, b objectstore.Bucket, id uuid.UUID, h *Header) (*Deletion, error) {
	d := new(Deletion)
	if err := readRecord(ctx, b, deletionKey(id, h.Epoch), magicDeletion, d); unreadable(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	deletedBy := lineage.Point{Epoch: d.Epoch, Generation: d.Generation, Writer: lineage.WriterOf(d.Nonce)}
	if d.Volume != id || deletedBy != termOf(h).At(0) {
		return nil, nil
	}
	return d, nil
}

// PurgeDeleted is PurgeOwned for a caller that does not own the volume. It purges a volume that is
// recorded as deleted, or finishes a purge that has begun. Any other volume is ErrInUse, and one
// with holds ErrHeld, unless force is set.
// Even then, an owner that appears during the call wins, with ErrNotOwner.
func PurgeDeleted(ctx context.Context, b objectstore.Bucket, id uuid.UUID, force bool) (int, error) {
	w := &walker{b: steady(b), id: id}
	if found, err := Exists(ctx, w.b, id); err != nil {
		return 0, err
	} else if !found {
		return 0, fmt.Errorf("%w: %v", ErrNoVolume, id)
	}
	owner := Owner{Nodes: []uuid.UUID{toolNode}, IgnoreHolds: force}
	var h *Header
	err := w.checkTombstone(ctx)
	if err == nil {
		h, err = w.newestOwner(ctx)
	}
	if errors.Is(err, ErrPurged) {
		return PurgeOwned(ctx, b, id, owner)
	} else if err != nil {
		return 0, err
	}
	if h != nil {
		owner.Epoch, owner.Generation = h.Epoch+1, h.Generation // the successor of that owner, and of no later one
	}
	if force {
		return PurgeOwned(ctx, b, id, owner)
	}
	if h == nil {
		return 0, fmt.Errorf("%w: it has no log yet, and may be being created", ErrInUse)
	}
	if d, err := deletionBy(ctx, w.b, id, h); err != nil {
		return 0, err
	} else if d == nil {
		err = fmt.Errorf("%w: node %v may still serve it (epoch %d, generation %d)", ErrInUse, h.Writer.Node, h.Epoch, h.Generation)
		if held := (&purger{walker: *w, last: h.Epoch}).checkHolds(ctx); errors.Is(held, ErrHeld) { // force would override both
			err = fmt.Errorf("%w, and %w", err, held)
		}
		return 0, err
	}
	return PurgeOwned(ctx, b, id, owner)
}

// Remains describes what a bucket holds of a purged volume.
type Remains struct {
	ID         uuid.UUID
	Attributes // zero if no remaining object tells
	Objects    int
	Bytes      int64
	Unfinished bool        // PurgeDeleted has work left
	Clones     []uuid.UUID // that pinned its snapshots when it was purged
}

// ReadRemains returns nil unless a purge of the volume has begun. It writes nothing.
func ReadRemains(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*Remains, error) {
	w, r := &walker{b: steady(b), id: id}, &Remains{ID: id}
	t, err := readTombstone(ctx, w.b, id)
	if err != nil {
		return nil, err
	}
	if t == nil {
		if _, err := w.newestOwner(ctx); unreadable(err) {
			return nil, nil
		} else if !errors.Is(err, ErrPurged) {
			return nil, err
		}
		r.Unfinished = true
	} else {
		_, err := sweepOne(ctx, dryRun{w.b}, t)
		if r.Unfinished = errors.Is(err, errDryRun); err != nil && !r.Unfinished {
			return nil, err
		}
		for _, p := range t.Pins {
			r.Clones = append(r.Clones, p.Clone)
		}
	}
	var last Position // of an object with data
	err = eachKey(ctx, w.b, id, func(o objectstore.Info) {
		r.Objects, r.Bytes = r.Objects+1, r.Bytes+o.Size
		if at, inLog := parsePosition(strings.TrimPrefix(o.Key, logPrefix(id))); inLog && o.Size > HeaderBlock {
			last = at
		}
	})
	if err != nil {
		return nil, err
	}
	// The name is a convenience, and a concurrent purge may delete these objects.
	if !last.IsZero() {
		if h, err := readHeader(ctx, w.b, id, last, -1); err == nil {
			r.Attributes = h.Attributes
		}
	}
	if s, _ := newestSettings(ctx, w.b, id, ""); s != nil && s.Name != "" {
		r.Name = s.Name
	}
	return r, nil
}

// ListIDs returns the UUID of every volume that has an object in the bucket, purged or not.
func ListIDs(ctx context.Context, b objectstore.Bucket) ([]uuid.UUID, error) {
	return listVolumes(ctx, b)
}

// dryRun fails the first request that would change the bucket.
type dryRun struct{ objectstore.Bucket }

var errDryRun = fmt.Errorf("%w: dry run", objectstore.ErrUnsupported)

func (dryRun) PutIfAbsent(context.Context, string, []byte) error { return errDryRun }
func (dryRun) Delete(context.Context, ...string) error           { return errDryRun }
