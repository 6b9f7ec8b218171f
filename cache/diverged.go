package cache

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Comparison relates this node's history of a volume to that in a bucket.
type Comparison struct {
	Restored bool // another site has taken the volume over in that bucket
	// Diverged reports that this node has changes which that site lacks. It is also set if the two
	// histories have no known common point.
	Diverged bool
}

// Compare reads the bucket, which may be a mirror of the volume's own. The volume must be served
// or fenced, and take no writes meanwhile.
func (v *Volume) Compare(ctx context.Context, b objectstore.Bucket) (Comparison, error) {
	if err := v.serving(); err != nil && !v.env.In(work.Fenced) {
		return Comparison{}, err
	}
	own := home.LastTerm(v.tier.Lineage(), v.ownership().Generation).At(0)
	theirs, err := volumelog.ReadLineage(ctx, b, v.id, own.Epoch)
	if err != nil {
		return Comparison{}, err
	}
	records := v.destage.Records() // before the map, into which they move
	at := v.home.At()
	var last destage.Record
	for _, p := range records {
		if isChange(&p, at.Snapshots) {
			last = p
		}
	}
	fork := forkAt(theirs, own)
	sharesTerm := own.Epoch == 0 || theirs.Has(own)
	if decided := at.LSN <= fork.LSN || last.LSN > fork.LSN; sharesTerm && decided {
		return Comparison{fork.Restored, last.LSN > fork.LSN}, nil
	}
	// A restart or a failover adds an epoch and an LSN without changing anything.
	common, shared, changed := v.sinceFork(ctx, b, at)
	if shared.Restored {
		return Comparison{true, changed || last.LSN > shared.LSN || last.Epoch > common}, nil
	}
	// The tier knows no writer of a log without data, so the logs themselves have the last word.
	foreign := common < own.Epoch && theirs.Locate(lineage.Point{Epoch: own.Epoch, Writer: own.Writer}) == lineage.Forked
	return Comparison{Restored: fork.Restored || foreign, Diverged: true}, ctx.Err()
}

// forkAt says whether a restore follows p's term in l, and up to which LSN it is known to be kept.
func forkAt(l lineage.Lineage, p lineage.Point) volumelog.Fork {
	kept, _ := l.Kept(p)
	return volumelog.Fork{Restored: l.From(p.Epoch + 1).RestoredSince(p.Generation), LSN: kept}
}

// isChange reports whether a record changes the data, the size or a snapshot other than an anchor.
func isChange(r *destage.Record, t *volumelog.SnapshotTable) bool {
	if e := r.Edit(); e != nil {
		deletes := func(s volumelog.Snapshot) bool {
			return e.Op == volumelog.EditDelete && s.ID == e.Snapshot && s.IsAnchor()
		}
		return !e.New.IsAnchor() && !slices.ContainsFunc(t.All(), deletes)
	}
	return r.IsWrite() || r.Effect != nil && r.Effect.Size > 0
}

// editsTable reports whether a log object changes the snapshot table, other than by adding an anchor.
// It does not say how: an anchor may have expired, or a snapshot may have been deleted.
func editsTable(h *volumelog.Header) bool {
	added := func(s volumelog.Snapshot) bool { return s.IsAnchor() && s.LSN == h.LastLSN }
	return h.Snapshots != nil && !slices.ContainsFunc(h.Snapshots.All(), added)
}

// tableAhead reports whether own may have an edit after the LSN fork that other lacks, apart from anchors.
func tableAhead(own, other *volumelog.SnapshotTable, fork uint64) bool {
	theirs := map[uuid.UUID]volumelog.Snapshot{}
	for _, s := range other.Visible() {
		if s.LSN <= fork {
			theirs[s.ID] = s
		}
	}
	for _, s := range own.Visible() {
		t := theirs[s.ID]
		unknown := func(clone uuid.UUID) bool { return !slices.Contains(t.Clones, clone) }
		if s.LSN > fork || slices.ContainsFunc(s.Clones, unknown) {
			return true
		} else if !s.Deleted {
			delete(theirs, s.ID)
		}
	}
	for _, t := range theirs {
		if !t.Deleted {
			return true
		}
	}
	return own.Value().Base.LSN > fork || own.Value().History != other.Value().History
}

// ownLogWait bounds the reading of the volume's own bucket, which may be lost.
const ownLogWait = 30 * time.Second

// sinceFork reads the volume's own log backwards, from the map's position to the newest point that b
// shares. It returns that point's epoch and fork, or zeros if it finds none. changed is set if the
// objects on the way hold a change that b lacks, or one is missing or unreadable.
func (v *Volume) sinceFork(ctx context.Context, b objectstore.Bucket, at home.Meta) (epoch uint64, shared volumelog.Fork, changed bool) {
	ctx, cancel := context.WithTimeout(ctx, ownLogWait)
	defer cancel()
	log, err := v.home.ListLog(ctx, at.Position)
	if err != nil {
		return 0, shared, true
	}
	lsn, edited := at.LSN, false // unless changed is set, only the table has changed after lsn
	for _, p := range slices.Backward(log) {
		if changed && epoch != 0 {
			break
		} else if changed && p.Seq != 0 { // only the shared epoch is still wanted
			continue
		}
		h, err := volumelog.ReadHeader(ctx, v.home.Bucket, v.id, p)
		if err != nil || h.Kind == volumelog.KindFence {
			changed = changed || err != nil
			continue
		}
		if epoch == 0 {
			own := lineage.Point{Epoch: p.Epoch, Generation: v.ownership().Generation, Writer: lineage.WriterOf(h.Writer.Nonce)}
			theirs, err := volumelog.ReadLineage(ctx, b, v.id, p.Epoch)
			if err != nil {
				break
			} else if theirs.Has(own) {
				epoch, shared = p.Epoch, forkAt(theirs, own)
			}
		}
		if changed = changed || int64(h.SizeBytes) != at.Size; epoch != 0 && lsn <= shared.LSN {
			if edited && !changed {
				other, err := volumelog.ReadSnapshotTable(ctx, b, v.id, nil)
				changed = err != nil || tableAhead(at.Snapshots, other, shared.LSN)
			}
			return epoch, shared, changed
		}
		changed = changed || h.LastLSN != lsn || len(h.Extents) > len(h.Sources)
		lsn, edited = h.FirstLSN-1, edited || editsTable(h)
	}
	return epoch, shared, true
}

// SetAside fences the volume, and copies its dirty writes to a directory under superseded/ in the
// engine's directory. It returns that directory, or "" if there are none.
func (v *Volume) SetAside(ctx context.Context) (dir string, err error) {
	v.stop(StateFenced, fmt.Errorf("%w: another site continues the volume", ErrFenced))
	recs := v.destage.Records()
	if !slices.ContainsFunc(recs, func(p destage.Record) bool { return p.IsWrite() }) {
		return "", nil
	}
	dir = v.e.asideDir(v.id, &replayed{generation: v.ownership().Generation, last: LSN(recs[len(recs)-1].LSN)})
	if err := v.e.exportRecords(ctx, dir, recs); err != nil {
		return "", fmt.Errorf("cannot save the writes that were not uploaded in %s: %w", dir, err)
	}
	fs := v.e.opt.FS // the caller drops the journal's copy next
	return dir, errors.Join(fs.SyncDir(dir), fs.SyncDir(filepath.Dir(dir)), fs.SyncDir(v.e.opt.Dir))
}
