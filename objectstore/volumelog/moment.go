package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// Moment selects a state of a volume. At most one field is set, and none selects the end of the log.
type Moment struct {
	Snapshot string    // a name or UUID
	At       time.Time // in the volume's history
}

// MapInfo describes the state whose map ReadMap has read.
type MapInfo struct {
	SizeBytes int64
	Time      time.Time // of its last record; zero if it has none
	// Generation changes whenever an LSN may have come to mean another write.
	Generation uint64
	Snapshot   Snapshot       // if one was selected
	Table      *SnapshotTable // at the end of the log
	Cut        Cut            // the later objects that a hole separates from the state
}

var errUnfinishedPass = errors.New("a pass of an import was changing the volume, so it is not a whole disk: choose a snapshot, or another time")

// ReadMap hands the map of one state to r, through Reset, Entry and Apply. r.Keys is required. It takes
// the steps of Examine, writes nothing, and does not keep the state's objects from being collected.
// Concurrent collection can look like damage, so a caller must confirm that. Call ExamineRecords first.
func ReadMap(ctx context.Context, b objectstore.Bucket, id uuid.UUID, m Moment, r Replay) (MapInfo, error) {
	x := newExamination(b, id, Need{Depth: DepthTail, Keys: r.Keys})
	x.referenced = nil
	latest := m.Snapshot == "" && m.At.IsZero()
	if latest {
		x.replay, x.skipEntries = r, false
	}
	if err := x.checkTombstone(ctx); err != nil {
		return MapInfo{}, err
	}
	logErr := x.passLostFences(ctx, x.readLog(ctx))
	if logErr == nil {
		logErr = x.checkOpened(ctx)
	}
	// Damage does not affect the snapshots and times before it.
	if logErr != nil && (latest || !errors.Is(logErr, objectstore.ErrCorrupt)) {
		return MapInfo{}, logErr
	}
	info := MapInfo{SizeBytes: int64(x.attributes.SizeBytes), Time: x.time, Generation: x.generation, Table: x.snapshots}
	switch {
	case m.Snapshot != "":
		s, err := x.snapshots.Find(m.Snapshot)
		if err != nil {
			return info, cmp.Or(logErr, err)
		}
		stored, err := x.readSnapshotMap(ctx, s, r)
		if err != nil {
			return info, err
		}
		info.SizeBytes, info.Time, info.Generation, info.Snapshot = int64(stored.SizeBytes), s.Time, stored.Generation, s
		return info, nil
	case !latest:
		past, err := FindPast(ctx, x.b, id, r.Keys, x.snapshots, x.pos, m.At)
		if err != nil || past.Latest && logErr != nil {
			return info, cmp.Or(logErr, err)
		}
		if info.SizeBytes, info.Time = past.SizeBytes, past.Time; past.Latest {
			info.Cut = x.cut
		}
		return info, x.readPastMap(ctx, past, r)
	case slices.ContainsFunc(x.snapshots.All(), MarksUnfinishedImport):
		return info, errUnfinishedPass
	}
	info.Cut = x.cut
	return info, nil
}

func (w *walker) readSnapshotMap(ctx context.Context, s Snapshot, r Replay) (*Manifest, error) {
	m, err := ReadSnapshot(ctx, w.b, w.id, s, r.Keys)
	if err == nil {
		err = r.Reset(m)
	}
	if err == nil {
		err = layers.ReadInParallel(ctx, w.b, m, r.Entry)
	}
	if err != nil {
		return nil, fmt.Errorf("the map of snapshot %q: %w", s.Name, err)
	}
	return m, nil
}

// readPastMap skips relocations, like WritePast.
func (w *walker) readPastMap(ctx context.Context, past PastState, r Replay) error {
	if past.Unfinished {
		return errUnfinishedPass
	}
	anchor, err := format.AnchorOf(w.snapshots, past.HistoryPoint)
	if err != nil {
		return err
	}
	if _, err := w.readSnapshotMap(ctx, anchor, r); err != nil {
		return err
	}
	return replay(ctx, w.b, w.id, r.Keys, anchor, past.End, func(h *Header) error {
		if h.Sources != nil {
			return nil
		}
		return r.Apply(h)
	})
}
