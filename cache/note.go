package cache

import (
	"context"
	"encoding/json"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// note is the payload of a journal Note: small state that has its place in the order
// of writes.
type note struct {
	Size     int64      `json:"size,omitempty"`     // the volume grew to this many bytes; takes an LSN
	Forget   bool       `json:"forget,omitempty"`   // the volume was dropped from this node; takes no LSN
	Begin    *beginning `json:"begin,omitempty"`    // an epoch of a volume that several nodes hold; takes an LSN
	Standing *Standing  `json:"standing,omitempty"` // of the node with such a volume; takes no LSN
	Clean    bool       `json:"clean,omitempty"`    // the engine was closed with nothing in flight; takes no LSN

	Unopened []uuid.UUID `json:"unopened,omitempty"` // with Clean: volumes that the engine had not opened, and the one before did not close

	// Generation goes with Standing, unless it is 1. It outlives the record that began the epoch.
	Generation uint64 `json:"generation,omitempty"`

	Superseded bool `json:"superseded,omitempty"` // with Forget: the records were set aside, which a flush must report

	Reported bool `json:"reported,omitempty"` // a flush has reported that writes were lost; takes an LSN if several nodes hold the volume
	Barrier  bool `json:"barrier,omitempty"`  // means nothing but that what comes before is synced; takes no LSN

	Relocate   bool                `json:"relocate,omitempty"` // reserves an LSN for an object of relocated data
	relocation *destage.Relocation // that data, on the node that made the note

	Snapshots *volumelog.TableEdit `json:"snapshots,omitempty"` // takes an LSN
}

// shared reports whether the note is one of the volume's records, the same on all nodes.
func (n *note) shared() bool {
	return (n.Size > 0 || n.Snapshots != nil || n.Begin != nil || n.Reported || n.Relocate) && !n.Forget && !n.Clean && !n.Barrier && n.Standing == nil
}

// logNote journals n and waits for the sync. Notes draw on the journal's own reserve:
// they are few, and none of them waits for room.
func (v *Volume) logNote(ctx context.Context, n note) error {
	o, err := v.noteOp(n)
	if err != nil {
		return err
	}
	if _, err := o.submit(o.entry.Record, v.noteLevel(), committer); err != nil {
		return err
	}
	return o.finish(ctx)
}

// noteLevel is the level at which a note counts as done.
func (v *Volume) noteLevel() Level {
	if v.replicated {
		return Quorum
	}
	return Local
}

// noteOp returns an op that journals n.
func (v *Volume) noteOp(n note) (*op, error) {
	if v.snaps.readOnly {
		return nil, ErrReadOnly
	}
	if n.Snapshots != nil || n.Size > 0 {
		if err := v.checkUnlocked(); err != nil {
			return nil, err
		}
	}
	b, err := json.Marshal(n)
	if err != nil {
		return nil, err
	}
	o := v.newOp()
	o.note, o.entry.Payload, o.office = &n, [][]byte{b}, v.offices.Load()
	o.entry.Record = journal.Record{Volume: v.id, Kind: journal.KindNote, PayloadBytes: uint32(len(b))}
	return o, nil
}

// logReported journals that a flush has reported the loss.
func (v *Volume) logReported(ctx context.Context) error {
	if v.replicated {
		return v.logNote(ctx, note{Reported: true})
	}
	return v.e.logOwn(ctx, v.id, note{Reported: true})
}
