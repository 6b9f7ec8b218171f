package volumelog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
)

// ErrBadCopy means that a bucket cannot replace the one that a volume uses: it lacks objects, or
// holds a different history of the volume.
var ErrBadCopy = errors.New("unusable copy")

func badCopyf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrBadCopy, fmt.Errorf(format, args...))
}

// Uploaded is what the owner of a volume knows to be in its bucket. The zero value claims nothing
// but that the volume exists.
type Uploaded struct {
	Position Position  // every object before it is stored; zero if the owner only knows LSN
	LSN      uint64    // the last one before Position
	Time     time.Time // of LSN

	// Epoch and Generation are the owner's, or zero if it does not serve the volume.
	Epoch, Generation uint64
	Writer            Identity   // that opened Epoch; zero if it is not open yet
	Holds             uint64     // the last LSN before Epoch; it matters until Epoch is open
	Ahead             []Position // objects behind Position that were stored out of order

	terms   lineage.Lineage // of Writer
	records []Record        // of its open object
}

// Uploaded returns what the writer has stored.
func (w *Writer) Uploaded() Uploaded {
	w.mu.Lock()
	defer w.mu.Unlock()
	u := Uploaded{Position: Position{Epoch: w.epoch, Seq: w.next}, LSN: w.lsn, Time: w.time, Epoch: w.epoch, Generation: w.generation, Writer: w.writer, terms: w.terms, records: w.records}
	for seq, s := range w.sent {
		if s.stored {
			u.Ahead = append(u.Ahead, Position{Epoch: w.epoch, Seq: seq})
		}
	}
	return u
}

// Blank reports whether the volume is known to have no write in its bucket.
func (u Uploaded) Blank() bool { return u.Epoch != 0 && u.LSN == 0 }

// CheckCopy is Examine with Need.Owner, and returns the store's error or Report.LogErr.
func CheckCopy(ctx context.Context, b objectstore.Bucket, id uuid.UUID, u Uploaded, depth Depth) error {
	report, err := Examine(ctx, b, id, Need{Owner: &u, Depth: depth})
	return cmp.Or(err, report.LogErr())
}

// continues returns an error unless the owner can continue the log that w has read to its end.
func (u Uploaded) continues(ctx context.Context, w *walker) error {
	b, id := w.b, w.id
	newest, err := Newest(ctx, b, id)
	switch {
	case err != nil:
		return err
	case newest == nil && u.Blank() && u.Position.IsZero():
		return nil
	case newest == nil:
		return badCopyf("no objects under %s", logPrefix(id))
	case u.Epoch == 0:
	case newest.Writer == tempFencer && newest.Epoch >= u.Epoch:
		return badCopyf("its last update was interrupted")
	case u.replacedBy(newest):
		return badCopyf("node %s has taken the volume over in epoch %d", newest.Writer.Node, newest.Epoch)
	}

	switch {
	case w.pos.Before(u.Position):
		return badCopyf("%s is missing: the log ends at LSN %d, and LSN %d has been uploaded", LogKey(id, w.pos), w.lsn, u.LSN)
	case u.Epoch != 0 && w.pos.Epoch > u.Epoch:
		return badCopyf("another node, or an interrupted update of the copy, has fenced epoch %d", u.Epoch)
	case u.Epoch != 0 && w.written < u.Epoch && u.Writer == Identity{} && w.lsn > u.Holds:
		return badCopyf("it holds a different history, up to LSN %d", w.lsn)
	}
	// The object before a format 3 checkpoint may have been collected.
	m := w.loaded
	checkpointed := m != nil && m.Format >= Format3 && m.Position == u.Position && m.LSN == u.LSN && m.Time.Equal(u.Time)
	if u.Position.Seq > 0 && !checkpointed {
		last := Position{Epoch: u.Position.Epoch, Seq: u.Position.Seq - 1}
		h, err := readHeader(ctx, b, id, last, -1)
		if err != nil {
			return err
		}
		if h.Kind == KindFence || h.LastLSN != u.LSN || h.Kind == KindData && !h.Time.Equal(u.Time) {
			return badCopyf("it holds a different history: %s is not the object that was uploaded", LogKey(id, last))
		}
	}
	if w.lsn < u.LSN {
		return badCopyf("the log ends at LSN %d, and LSN %d has been uploaded", w.lsn, u.LSN)
	}
	return nil
}

// CatchUp extends the copy of a volume in to with the log objects that from has received since the
// copy was made, and returns how many objects it copied. It stops before until. A zero until means
// that nothing writes to from: then it copies to the end, and checkpoints and other metadata too.
//
// It fills no holes but those of an interrupted update, and leaves a copy alone that has a different
// history. CheckCopy reports both. If from may have been collected since, checkpoints are copied in
// any case; collection must not run during the call. The copy stays restorable, as with Copier.
func CatchUp(ctx context.Context, from, to objectstore.Bucket, id uuid.UUID, until Position) (copied int, err error) {
	m := &Copier{From: steady(from), To: steady(to)}
	p, err := m.plan(ctx, id, &tailScope{until: until})
	if _, differs := errors.AsType[*differsError](err); differs {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	if err = m.copyVolume(ctx, p, map[uuid.UUID]*copyPlan{id: p}); err == nil && p.Err != nil {
		err = badCopyf("%w", p.Err)
	}
	return int(m.Objects.Load()), err
}

// sameObject compares a log object in two buckets by its first block, which holds the writer's
// nonce and a checksum over the whole object.
func sameObject(ctx context.Context, a, b objectstore.Bucket, key string) (bool, error) {
	x, y := make([]byte, HeaderBlock), make([]byte, HeaderBlock)
	_, err := a.GetRange(ctx, key, 0, x)
	if err == nil {
		_, err = b.GetRange(ctx, key, 0, y)
	}
	if unreadable(err) {
		return false, nil
	}
	return err == nil && bytes.Equal(x, y), err
}

// eachKey visits the objects of a volume in key order.
func eachKey(ctx context.Context, b objectstore.Bucket, id uuid.UUID, visit func(objectstore.Info)) error {
	return eachVolumePage(ctx, b, id, func(page []objectstore.Info) error {
		for _, o := range page {
			visit(o)
		}
		return nil
	})
}
