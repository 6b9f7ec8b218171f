package cache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/integrity"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A volume with history takes anchors, which are hidden snapshots, and collection keeps the log from
// the oldest one on. See "History" in volumelog's DESIGN.md.

// MaxHistory is the longest history that a volume can keep.
const MaxHistory = 30 * 24 * time.Hour

// A volume gets an anchor early after so many objects or records, which bounds a replay.
const (
	anchorObjects = 256
	anchorRecords = 1 << 17
	anchorPause   = time.Minute // at least, because each anchor walks the map
)

// futureSlack is how far the clock of a caller of FindPast may be ahead.
const futureSlack = time.Minute

var errHistoryLevel = fmt.Errorf("%w: history needs format level 4: finalize the upgrade first", volumelog.ErrInvalid)

// HistoryWindow describes a volume's history.
type HistoryWindow struct {
	Keep  time.Duration // 0: history is off
	Start time.Time     // of the oldest state; zero until the first anchor is in the bucket
	// ClockStepped says that times in the window are out of order, or in the future.
	ClockStepped bool
}

// HistoryOf returns the window of a volume with the given table.
func HistoryOf(t *volumelog.SnapshotTable, now time.Time) HistoryWindow {
	w, all := HistoryWindow{Keep: t.Value().History}, t.All()
	var last time.Time
	for i := 0; i < len(all) && w.Keep > 0; i++ {
		if s := &all[i]; s.IsAnchor() && !s.Position.IsZero() {
			if w.Start.IsZero() {
				w.Start = s.Time
			}
			w.ClockStepped = w.ClockStepped || s.Time.Before(last) || s.Time.After(now.Add(futureSlack))
			last = s.Time
		}
	}
	return w
}

// History returns the volume's window. It does no I/O, and a replica's answer may lag.
func (v *Volume) History() HistoryWindow { return HistoryOf(v.snapshotTable(), v.e.opt.Clock()) }

// HistoryLog measures the uploaded part of the history in the bucket.
func (v *Volume) HistoryLog(ctx context.Context) (volumelog.HistoryLog, error) {
	if err := v.serving(); err != nil {
		return volumelog.HistoryLog{}, err
	}
	at := v.home.At()
	return volumelog.ReadHistoryLog(ctx, v.home.Bucket, v.id, at.Snapshots, at.Position)
}

// HistoryGap is a period of the history whose states need a damaged object.
type HistoryGap = integrity.HistoryGap

// HistoryGaps returns the gaps that the scrub or Verify has found, oldest first. It does no I/O.
func (v *Volume) HistoryGaps() []HistoryGap {
	return v.integrity.HistoryGaps(v.home.At().Snapshots.Anchors())
}

// SetHistory makes the volume keep its states of the last keep, from the call on. 0 turns history
// off, and a shorter one discards older states. Like a snapshot, the setting is stored in the log: the
// call does not need the bucket, and failovers and restores preserve it. Clones do not inherit it.
func (v *Volume) SetHistory(ctx context.Context, keep time.Duration) error {
	switch {
	case keep != 0 && (keep < time.Second || keep > MaxHistory):
		return fmt.Errorf("%w: a history of %s is out of range", volumelog.ErrInvalid, keep)
	case v.snaps.readOnly:
		return ErrReadOnly
	case keep == 0 && v.History().Keep == 0:
		return v.serving()
	case v.e.FormatLevel() < formatLevel4:
		return errHistoryLevel
	}
	if _, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditHistory, History: keep}); err != nil {
		return err
	}
	return v.updateAnchors(ctx)
}

// FindPast returns the last state of the volume's history up to a time, or volumelog.ErrNoHistory. It
// first waits until the acknowledged writes are in the bucket. It puts lost objects back from a mirror.
func (v *Volume) FindPast(ctx context.Context, at time.Time) (none volumelog.PastState, _ error) {
	if err := v.serving(); err != nil {
		return none, err
	} else if v.History().Keep == 0 {
		return none, fmt.Errorf("that time is %w: history is off", volumelog.ErrNoHistory)
	}
	if err := v.awaitUploadOrShortage(ctx, v.acked.get().LSN); err != nil {
		return none, err
	}
	stored := v.home.At()
	past, err := volumelog.FindPast(ctx, v.home.Bucket, v.id, v.home.Keys, stored.Snapshots, stored.Position, at)
	for gap, tried := new(volumelog.ObjectError), (volumelog.Position{}); errors.As(err, &gap) && gap.Position != tried; {
		// An object that has left the window may have been collected.
		if tried = gap.Position; tried.Before(v.home.At().Snapshots.HistoryStart()) || !v.integrity.PutBack(ctx, volumelog.LogKey(v.id, tried)) {
			break
		}
		past, err = volumelog.FindPast(ctx, v.home.Bucket, v.id, v.home.Keys, stored.Snapshots, stored.Position, at)
	}
	if err == nil {
		err = v.integrity.CheckPast(ctx, stored.Snapshots.Anchors(), past.HistoryPoint)
	}
	if now := v.e.opt.Clock(); err == nil && past.Latest && at.After(now.Add(futureSlack)) {
		return none, fmt.Errorf("%s is %w: it is in the future, because the gateway's clock shows %s",
			at.UTC().Format(time.RFC3339), volumelog.ErrNoHistory, now.UTC().Format(time.RFC3339))
	}
	return past, err
}

// SnapshotPast makes an ordinary snapshot of a state that FindPast returned, and returns when that is
// in the bucket. schedule is as in SnapshotOptions. After volumelog.ErrNoHistory the snapshot does not
// exist; after other errors it may.
func (v *Volume) SnapshotPast(ctx context.Context, name string, past volumelog.PastState, schedule string) (Snapshot, error) {
	if past.Anchor == uuid.Nil {
		return Snapshot{}, fmt.Errorf("%w: no past state", volumelog.ErrInvalid)
	} else if v.e.FormatLevel() < formatLevel4 {
		return Snapshot{}, errHistoryLevel
	}
	s := volumelog.Snapshot{ID: uuid.New(), Name: name, Time: past.Time, SizeBytes: past.SizeBytes, Schedule: schedule, From: past.HistoryPoint}
	if err := v.uploadEdit(ctx, volumelog.TableEdit{Op: volumelog.EditCreate, New: s}); err != nil {
		return Snapshot{}, err
	}
	taken, err := v.uploadedSnapshot(ctx, s.ID.String())
	if errors.Is(err, volumelog.ErrNoSnapshot) {
		err = fmt.Errorf("that time is %w: its state has just expired, or objects that it needs are damaged", volumelog.ErrNoHistory)
	}
	return taken, err
}

// updateAnchors takes and deletes the anchors that are due.
func (v *Volume) updateAnchors(ctx context.Context) error {
	return v.snaps.anchoring.Do(ctx, v.serving, func(ctx context.Context) error { return v.snaps.anchors.update(ctx) })
}

// scheduleAnchors adds the job that maintains the history.
func (v *Volume) scheduleAnchors(term *jobs.Term) {
	j := &anchorJob{v: v, since: time.Now(), changes: -1}
	v.snaps.anchors = j
	term.Add(&v.snaps.anchoring, jobs.Job{Name: "history-anchors", Next: j.Next, Run: func(ctx context.Context) error { return v.env.Outcome(j.update(ctx)) }})
}

// anchorJob takes and expires anchors during one ownership term.
//
// It measures their age with the monotonic clock alone. Each anchor records the time for which owners
// have served the history, and the next owner continues from the newest one.
type anchorJob struct {
	v       *Volume
	elapsed time.Duration // at since
	since   time.Time
	changes int64 // see changed; -1 before the term's first anchor
	due     bool  // the log since the last anchor cannot be replayed
}

// Next implements jobs.Job.Next.
func (j *anchorJob) Next(now time.Time) time.Time {
	if j.v.over() != nil {
		return time.Time{}
	} else if j.v.serving() != nil {
		return now.Add(time.Second)
	}
	if e, wait := j.next(now); e.Op != "" {
		return now.Add(wait)
	}
	return time.Time{}
}

func (j *anchorJob) update(ctx context.Context) error {
	for {
		now, changes := time.Now(), j.changed()
		e, wait := j.next(now)
		if e.Op == "" || wait > 0 {
			return nil
		}
		if e.Op == volumelog.EditCreate { // destage sets its time
			id := uuid.New()
			e.New = volumelog.Snapshot{ID: id, Name: "history:" + id.String()[:8], Schedule: volumelog.AnchorSchedule, Elapsed: j.elapsed + now.Sub(j.since)}
		}
		if _, err := j.v.editTable(ctx, e); err != nil {
			return err
		}
		if e.Op == volumelog.EditCreate {
			j.changes, j.due = changes, false
		}
	}
}

// changed returns a counter that grows with each change of the home map.
func (j *anchorJob) changed() int64 {
	return j.v.home.Counters.Churn.Load() + j.v.home.Counters.Relocated.Load()
}

// next returns the next edit, if any, and the time until it is due.
func (j *anchorJob) next(now time.Time) (e volumelog.TableEdit, wait time.Duration) {
	t := j.v.snapshotTable()
	keep, anchors := t.Value().History, t.Anchors()
	create := volumelog.TableEdit{Op: volumelog.EditCreate}
	drop := func(i int) volumelog.TableEdit {
		return volumelog.TableEdit{Op: volumelog.EditDelete, Snapshot: anchors[i].ID}
	}
	switch {
	case keep == 0 && len(anchors) == 0:
		return e, 0
	case keep == 0:
		return drop(0), 0
	case len(anchors) == 0:
		return create, 0
	case len(anchors) > volumelog.MaxAnchors:
		return drop(leastUseful(anchors)), 0
	}
	last, elapsed := anchors[len(anchors)-1], j.elapsed+now.Sub(j.since)
	if last.Elapsed > elapsed { // an earlier owner's
		j.elapsed, j.since, elapsed = last.Elapsed, now, last.Elapsed
	}
	if t.Base.LSN > last.LSN || j.due {
		return create, 0
	}
	if len(anchors) > 1 {
		e, wait = drop(0), anchors[1].Elapsed+keep-elapsed
	}
	at := j.v.home.At()
	if last.Position.IsZero() || at.LSN <= last.LSN || j.changed() == j.changes && last.Inherits == t.Inherits {
		return e, wait
	}
	interval := t.AnchorInterval()
	if at.Position.Epoch != last.Position.Epoch || at.Position.Seq-last.Position.Seq > anchorObjects || at.LSN-last.LSN > anchorRecords {
		interval = min(interval, anchorPause)
	}
	if due := last.Elapsed + interval - elapsed; e.Op == "" || due < wait {
		return create, due
	}
	return e, wait
}

// leastUseful returns the inner anchor whose deletion leaves the shortest replay. No replay can replace
// one that follows a rollback, so those go last.
func leastUseful(anchors []volumelog.Snapshot) (best int) {
	cost := func(i int) uint64 {
		if anchors[i].AfterRollback {
			return 1 << 63
		}
		return anchors[i+1].LSN - anchors[i-1].LSN
	}
	best = 1
	for i := 2; i < len(anchors)-1; i++ {
		if cost(i) < cost(best) {
			best = i
		}
	}
	return best
}
