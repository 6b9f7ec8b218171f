package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrPaused is returned by PauseUploads while another caller has paused the volume's uploads.
var ErrPaused = errors.New("cache: uploads are already paused")

// PauseUploads interrupts the volume's background work on its bucket, and holds it until resume is
// called. When it returns, Uploaded stays constant. Reads go on, and writes add to the backlog.
// The interrupted work is repeated afterwards, so the bucket may be exchanged for a copy meanwhile.
// A reload of the map gets Options.CommandWait to finish; after that, it and the reads wait for resume.
func (v *Volume) PauseUploads() (resume func(), err error) {
	if !v.home.PauseUploads() {
		return nil, ErrPaused
	}
	return sync.OnceFunc(func() {
		v.home.BucketChanged()
		v.destage.RewriteSettings() // a copy may lack the latest settings
		v.home.Uploads.Resume()
	}), nil
}

// Uploaded returns what this node knows to be in the volume's bucket.
func (v *Volume) Uploaded() volumelog.Uploaded {
	if w := v.home.Writer(); w != nil {
		return w.Uploaded()
	}
	serving, u := v.serving() == nil, v.home.InBucket()
	v.mu.RLock()
	defer v.mu.RUnlock()
	if serving {
		u.Epoch, u.Generation, u.Holds = v.epoch, v.generation, uint64(v.began)
	}
	return u
}

// DestageStalled reports whether writes have been due for upload for two minutes and none has
// reached the bucket. Waiting for the bandwidth limit does not count.
func (v *Volume) DestageStalled() bool { return v.destage.Stalled() }

// SetName renames the volume in its bucket; Wait(Object) covers it. Status and object headers keep
// the old name until the volume is reopened, because a retried upload must send the same bytes.
func (v *Volume) SetName(name string) {
	v.destage.ChangeSettings(func(s *destage.Settings) { s.Name = cmp.Or(name, v.home.Attributes(0).Name) })
}

// SetRecordedPolicy changes VolumeConfig.RecordedPolicy; Wait(Object) covers it.
func (v *Volume) SetRecordedPolicy(p Policy) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.cfg.RecordedPolicy = p
	v.destage.ChangeSettings(func(s *destage.Settings) { *s = settingsOf(s.Name, v.cfg.recorded(), s.Compress) })
}

// recorded returns the policy to store in the bucket.
func (c *VolumeConfig) recorded() Policy { return cmp.Or(c.RecordedPolicy, c.Policy) }

// settingsOf returns what the bucket records of a volume.
func settingsOf(name string, p Policy, compress bool) destage.Settings {
	return destage.Settings{Name: name, Ack: p.Ack.String(), Flush: p.Flush.String(), OnUnmet: p.OnUnmet.String(), RecoveryPoint: p.RecoveryPoint, Compress: compress}
}

// queued returns a record of the journal as destage takes it. n is its note, or nil.
func queued(rec *journal.Record, loc journal.Location, n *note, charge int64, at time.Time) destage.Record {
	r := destage.Record{Record: *rec, Loc: loc, Charge: charge, At: at}
	if n != nil {
		r.Digest = digestOf(rec, n)
		r.Effect = &destage.Effect{Size: n.Size, Relocate: n.Relocate, Relocation: n.relocation, Edit: n.Snapshots}
	}
	return r
}

// run is the goroutine of a standalone volume. It ends when ctx does or the volume is stopped.
func (v *Volume) run(ctx context.Context) {
	defer v.end()
	for renewed := true; renewed; {
		epoch, end := context.WithCancel(ctx)
		v.endEpoch = end
		v.own(epoch, func() error { return nil })
		renewed = epoch.Err() != nil && ctx.Err() == nil && v.over() == nil
		if end(); renewed {
			if err := v.nextEpoch(ctx); err != nil {
				_ = v.notBegun(err) // it returns err
				return
			}
		}
	}
}

// own uploads, and has the scheduler run the volume's jobs, for one ownership term. The uploads
// begin once asked has succeeded; see askBucket.
func (v *Volume) own(ctx context.Context, asked func() error) {
	ctx = meter.WithJob(ctx, meter.Upload) // unless a job names another
	term := v.e.opt.Jobs.Begin(ctx, jobs.Subject{Volume: v.id.String()})
	v.home.Schedule(term)
	v.integrity.Schedule(term)
	v.gc.Schedule(term)
	v.scheduleAnchors(term)
	defer v.tier.Schedule(term)()
	if asked() == nil {
		v.destage.Run(ctx)
	}
	term.End()
	v.gc.Reset()
}

// nextEpoch starts the next epoch of a standalone volume, while it is served and destage has ended.
func (v *Volume) nextEpoch(ctx context.Context) error {
	v.destage.Rewind()
	v.mu.Lock()
	v.beginLocked(v.epoch+1, v.next)
	v.renewing = true
	v.mu.Unlock()
	var o *op
	if err := v.e.extended(func() (err error) { o, err = v.fence(); return err }); err != nil {
		return err
	}
	if err := o.fenced(ctx); err != nil {
		return err
	}
	v.mu.Lock()
	v.renewing = false
	v.mu.Unlock()
	v.e.space.wake() // it releases nothing of the volume until the map is saved in this epoch
	return nil
}

// destageHost implements destage.Host.
type destageHost struct{ v *Volume }

func (h destageHost) Attach(ctx context.Context) error { return h.v.attach(ctx) }

// Pressed: a writer waits for dirty budget, the journal is filling, or the engine is draining.
func (h destageHost) Pressed() bool {
	_, _, waiting := h.v.budget.usage()
	return waiting || h.v.e.pressed()
}

func (h destageHost) KeepsHistory() bool { return h.v.snapshotTable().Value().History > 0 }

func (h destageHost) Stored(ctx context.Context, o home.Object, b *volumelog.Builder) {
	h.v.tier.Learn(o.Header)
	h.v.tier.Admit(ctx, h.v.tier.Keep(o.Extents), b)
}

func (h destageHost) Applied(o *home.Object, released bool) {
	h.v.gc.Note(o)
	if h.v.home.At().Snapshots.Value().History > 0 || released {
		h.v.snaps.anchoring.Wake()
	}
	if released {
		h.v.gc.Sweep()
	} else {
		h.v.gc.Wake()
	}
}

// LoadRollback follows the log, as a replica does.
func (h destageHost) LoadRollback(ctx context.Context, rollback uint64) bool {
	v, lsn := h.v, LSN(rollback)
	ctx = meter.WithJob(ctx, meter.Restore)
	defer v.HoldCollection()() // a cycle would fail on the incomplete map
	for retry := backoff.New(work.RetryFirst, work.RetryMax); ; {
		if _, err := v.approach(ctx, lsn); err != nil {
			return false
		}
		if v.homeLSN() >= lsn {
			break
		}
		// A successor has collected the log.
		if errors.Is(v.integrity.FenceIfSuperseded(ctx), ErrFenced) || retry.Wait(ctx) != nil {
			return false
		}
	}
	if err := v.home.Save(ctx); err != nil {
		v.log.Warn("home map not saved after a rollback; a restart will load it again", "err", err)
	}
	return true
}

// RenewEpoch gives up the objects that are not stored yet, by the next epoch's fence.
func (h destageHost) RenewEpoch() {
	if !h.v.replicated {
		h.v.endEpoch()
	} else if r, ok := h.v.rep.(Renewer); ok {
		r.Renew()
	}
}

func (h destageHost) Fatal(ctx context.Context, err error) error {
	v := h.v
	if isLocalDamage(err) {
		v.surveyDamage(ctx)
	}
	switch {
	case errors.Is(err, ErrSetBack):
		return v.stopSetBack(err)
	case v.replicated && (errors.Is(err, volumelog.ErrFenced) || errors.Is(err, volumelog.ErrEpochTaken)):
		// Another node has taken the volume over, and the cluster will say so here too.
		v.holdBack(err)
		v.integrity.IdentifySuccessor(ctx)
		return err
	case errors.Is(err, volumelog.ErrFenced), errors.Is(err, volumelog.ErrSuperseded), errors.Is(err, volumelog.ErrEpochTaken):
		return v.integrity.Fenced(err)
	case errors.Is(err, homemap.ErrDamaged):
		return v.homeDamaged(err)
	case errors.Is(err, journal.ErrCorrupt) && !v.replicated: // a cluster moves the volume: see JournalDamage
		err = fmt.Errorf("%w: %w: destage has stopped; look for device errors in the system log, then stop the gateway and replace the file with an intact "+
			"copy, or move the journal's directory away, which reopens every volume from its bucket and loses dirty data", ErrDamaged, err)
		v.stop(StateFailed, err)
		return err
	case errors.Is(err, ErrDamaged), errors.Is(err, volumelog.ErrInvalid), errors.Is(err, volumelog.ErrConflict),
		errors.Is(err, volumelog.ErrVersion), errors.Is(err, volumelog.ErrUnsupported):
		err = fmt.Errorf("%w: %w: destage has stopped", ErrDamaged, err)
		v.stop(StateFailed, err)
		return err
	}
	return nil
}
