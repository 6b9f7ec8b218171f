package cache

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The journal, the home map and the bucket can each be rolled back, emptied or replaced on its own.
// The journal learns of every epoch, generation and LSN first. So it is stale if the map or the
// bucket knows a later epoch or LSN: its records are valid, and later ones are lost. It is
// superseded if they know a later generation: the volume went on without its records and has reused
// their LSNs, so they must never be replayed.

// errLacksRestore refuses to build a map from a bucket that was rolled back to before the volume's
// restore. The former site may have gone on there, under the same LSNs.
var errLacksRestore = fmt.Errorf("%w: the bucket lacks the restore that brought the volume to this site: "+
	"put its objects back, or delete the volume here with --lost and restore it again", ErrDamaged)

// olderThan reports whether the journal lacks what it held when a home map was saved.
func (r *replayed) olderThan(m home.Meta) bool {
	return r.standing == nil && (m.Epoch > r.epoch || m.Generation > r.generation || LSN(max(m.LSN, m.Journaled)) > r.last)
}

// contradicts reports whether the journal holds another write than the home map under one LSN. A
// write is uploaded in its own epoch or a later one, never in an earlier one.
func (r *replayed) contradicts(m home.Meta) bool {
	for i := 0; i < r.recs.Len() && r.recs.At(i).LSN <= m.LSN; i++ {
		if r.recs.At(i).Epoch > m.Position.Epoch {
			return true
		}
	}
	return false
}

// verdict is what the home map and the bucket say of the journal's records of a volume.
type verdict struct {
	stale, superseded bool
}

// judgeJournal compares the journal with the bucket, and with m, the saved home map if that was
// complete. It changes nothing, so a refusal can be undone by mounting the right disk or bucket.
func (v *Volume) judgeJournal(ctx context.Context, r *replayed, m home.Meta) (verdict, error) {
	newest, err := volumelog.NewestWriter(ctx, v.home.Bucket, v.id)
	if err != nil {
		return verdict{}, err
	}
	var stored volumelog.VolumeInfo
	opened := uint64(0) // the newest epoch, if its owner opened it
	if newest != nil {
		if stored, err = v.integrity.InspectStored(ctx); err != nil {
			return verdict{}, err
		}
		if newest.Kind == volumelog.KindOpen {
			opened = newest.Epoch
		}
		foreignMap := m.Epoch != 0 && m.Incarnation != v.e.journal.Incarnation()
		if newest.Writer.Node != v.e.opt.Node && (stored.Generation > max(1, r.generation, m.Generation) || foreignMap && opened != 0) {
			return verdict{}, fmt.Errorf("%w: node %s holds the volume in generation %d", volumelog.ErrSuperseded, newest.Writer.Node, stored.Generation)
		}
	}
	end := LSN(stored.LSN)
	var found verdict
	if r.generation != 0 && r.standing == nil {
		found.superseded = max(m.Generation, stored.Generation) > r.generation
		found.stale = found.superseded || end > r.last || opened > r.epoch
	}
	incomplete := LSN(m.LSN) > end || newest == nil
	if !found.superseded {
		incomplete = r.behind(end) || LSN(m.LSN) > max(end, r.last)
	}
	if incomplete {
		return verdict{}, fmt.Errorf("%w: the bucket ends at LSN %d and lacks writes that this node has uploaded: is it the right bucket? "+
			"Complete it and restart, or delete the volume here and restore it from the bucket as it is", ErrDamaged, end)
	}
	if lineage.RestoredSince(stored.Generation, r.generation) {
		return verdict{}, errLacksRestore
	}
	return found, nil
}

// reconcileJournal returns the records to replay on a rebuilt home map. It makes any loss durable in
// the journal, because the rebuild erases the map that revealed it. lost: one is announced already.
func (v *Volume) reconcileJournal(ctx context.Context, r *replayed, lost bool) (*replayed, error) {
	m := v.home.Saved()
	if m.Loading {
		m = home.Meta{}
	}
	var found verdict
	err := v.destage.Retry(ctx, func(ctx context.Context) (err error) {
		found, err = v.judgeJournal(ctx, r, m)
		return err
	})
	if err != nil {
		return nil, err
	}
	if found.stale && !lost {
		v.mu.Lock()
		v.generation++
		v.mu.Unlock()
		v.lost.Store(true)
		v.event("error", "writes_lost", "the journal is older than the bucket: acknowledged writes that were not uploaded may be lost")
	}
	r.epoch = max(r.epoch, m.Epoch)
	switch {
	case found.superseded:
		return &replayed{epoch: r.epoch}, v.setAside(ctx, r)
	case r.seen && (lost || found.stale):
		return r, v.journalLoss(ctx, r)
	}
	return r, nil
}

// journalLoss records the new generation and the unreported loss before an epoch has begun.
func (v *Volume) journalLoss(ctx context.Context, r *replayed) error {
	v.mu.Lock()
	v.epoch, v.next = r.epoch, r.last
	v.mu.Unlock()
	var o *op
	if err := v.e.extended(func() (err error) { o, err = v.fence(); return err }); err != nil {
		return err
	}
	return o.fenced(ctx)
}

// setAside copies the records of a superseded journal to files and voids them in the journal.
func (v *Volume) setAside(ctx context.Context, r *replayed) error {
	text := fmt.Sprintf("the journal is of generation %d, and the volume has been served without it since: it is not replayed", r.generation)
	if r.recs.Len() > 0 {
		dir := v.e.asideDir(v.id, r)
		if err := v.e.exportRecords(ctx, dir, r.recs.Copy()); err != nil {
			return fmt.Errorf("%s, and its writes cannot be saved in %s: %w: correct that and restart", text, dir, err)
		}
		text += fmt.Sprintf("; LSN %d to %d are saved in %s", r.recs.At(0).LSN, r.last, dir)
	}
	v.event("error", "journal_superseded", text)
	if err := v.e.logOwn(ctx, v.id, note{Forget: true, Superseded: true}); err != nil {
		return err
	}
	v.segs.drop(math.MaxUint64)
	v.acked.set(0, time.Now())
	v.local.set(0, time.Now())
	v.object.suspend(ErrLostWrites) // fails the barriers that wait for these records
	v.object.resume()
	return nil
}

// asideDir is where a volume's records are saved when they are set aside.
func (e *Engine) asideDir(id uuid.UUID, r *replayed) string {
	return filepath.Join(e.opt.Dir, "superseded", fmt.Sprintf("%s-%s-%d-%d", id, uuid.UUID(e.journal.Incarnation()), r.generation, r.last))
}

// exportRecords writes the payloads of recs to dir/data, and a line for each to dir/index.
func (e *Engine) exportRecords(ctx context.Context, dir string, recs []destage.Record) error {
	if err := e.opt.FS.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	data, err := e.opt.FS.OpenFile(filepath.Join(dir, "data"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer data.Close()
	index := bytes.NewBufferString("lsn time kind offset length data_offset data_length\n")
	buf, size := []byte(nil), int64(0)
	for _, p := range recs {
		if err := ctx.Err(); err != nil {
			return err
		}
		if !p.IsWrite() {
			continue
		}
		kind, n := fmt.Sprint(p.Kind), int64(p.PayloadBytes)
		if whole := int(roundUp(n, blockBytes)); n > 0 {
			if len(buf) < whole {
				buf = make([]byte, whole)
			}
			if err := e.journal.ReadAt(p.Loc, 0, buf[:whole]); isLocalDamage(err) {
				kind, n = "corrupt", 0
			} else if err != nil {
				return err
			} else if _, err := data.WriteAt(buf[:n], size); err != nil {
				return err
			}
		}
		fmt.Fprintln(index, p.LSN, p.At.UTC().Format(time.RFC3339), kind, p.Offset, p.Length, size, n)
		size += n
	}
	if err := data.Sync(); err != nil {
		return err
	}
	return vfs.WriteFile(e.opt.FS, filepath.Join(dir, "index"), index.Bytes(), 0o600)
}

// saveJournalEnd saves the home map at shutdown, so that it exposes any older copy of the journal
// or of the bucket. In a cluster the other nodes do that.
func (v *Volume) saveJournalEnd(ctx context.Context) {
	_, err := v.home.SaveUnless(ctx, func(m home.Meta) bool {
		return v.replicated || LSN(m.Journaled) == v.local.get().LSN && m.Position == v.home.At().Position
	})
	if err != nil {
		v.log.Warn("home map not saved at shutdown; the next start catches up from the journal", "err", err)
	}
}
