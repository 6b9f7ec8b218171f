package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Disks that come from a backup make a node, or a whole cluster, use epochs and LSNs a second time.
// Only the bucket outlives that. DESIGN.md has the rules, under "Starting from an earlier disk".

// ErrSetBack means that the bucket holds a history of the volume which this node's journal lacks.
// The volume is stopped, and the error also Is ErrDamaged.
var ErrSetBack = errors.New("this site's disks are older than the bucket")

func setBackf(format string, args ...any) error {
	return fmt.Errorf("%w: %w: %w", ErrDamaged, ErrSetBack, fmt.Errorf(format, args...))
}

// These limit how long a start waits for a bucket that neither answers nor fails, and for one that
// keeps answering, as when thousands of volumes start together.
const (
	silentBucketWait = 3 * time.Second
	slowBucketWait   = 2 * time.Minute
)

// AwaitBucket waits until a volume from Engine.Volume has been compared with its bucket, and stopped
// if they conflict. Call it before hosts get the volume. It returns earlier if a request fails or the
// bucket is silent; the comparison then follows when the bucket answers.
func (v *Volume) AwaitBucket(ctx context.Context) {
	for end := time.Now().Add(slowBucketWait); !v.confirmed.Load(); {
		before := v.home.Requests.Load()
		round, cancel := context.WithTimeout(ctx, silentBucketWait)
		v.destage.AwaitFirstAttempt(round)
		undecided := round.Err() != nil && ctx.Err() == nil
		if cancel(); !undecided {
			return
		} else if v.home.Requests.Load() == before || time.Now().After(end) {
			v.log.Warn("the bucket has not answered in time: serving the volume before comparing it with the bucket")
			return
		}
	}
}

// askBucket is AwaitBucket for a replica that is about to serve, unless the bucket has accepted its
// log since it was opened. The caller must call done before it uses the destager.
func (v *Volume) askBucket(ctx context.Context) (done func() error) {
	if v.confirmed.Load() {
		return func() error { return nil }
	}
	result := make(chan error, 1)
	go func() { result <- v.destage.Attach(meter.WithJob(ctx, meter.Upload)) }()
	v.AwaitBucket(ctx)
	return func() error { return <-result }
}

// confirmUpTo notes that the owner has uploaded up to lsn. If that includes the newest fence record,
// it has compared the log with the bucket.
func (v *Volume) confirmUpTo(lsn LSN) {
	if v.confirmed.Load() {
		return
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	if n := len(v.fences); n > 0 && v.fences[n-1].lsn <= lsn {
		v.confirmed.Store(true)
	}
}

// fenceRecord is what the first record of an epoch says of its owner.
type fenceRecord struct {
	epoch  uint64
	lsn    LSN
	writer lineage.Writer     // zero if an older release wrote the record
	owner  volumelog.Identity // zero for a standalone volume
	lossy  bool               // the owner has reported lost writes
}

// standaloneFence reads a record of the kind journal.KindFence.
func standaloneFence(rec *journal.Record) fenceRecord {
	return fenceRecord{epoch: rec.Epoch, lsn: LSN(rec.LSN), writer: lineage.Writer(rec.Length)}
}

func (b *beginning) fence(rec *journal.Record) fenceRecord {
	return fenceRecord{rec.Epoch, LSN(rec.LSN), lineage.WriterOf(b.Nonce), volumelog.Identity{Node: b.Node, Nonce: b.Nonce}, b.Lost}
}

// fenceRecords lists the known fence records of a log by ascending epoch.
type fenceRecords []fenceRecord

// with appends a record, unless it only repeats its epoch.
func (l fenceRecords) with(f fenceRecord) fenceRecords {
	if _, later := l.from(f.epoch); later {
		return l
	}
	return append(l, f)
}

// from returns the record of an epoch, or else the next one.
func (l fenceRecords) from(epoch uint64) (fenceRecord, bool) {
	if i := slices.IndexFunc(l, func(f fenceRecord) bool { return f.epoch >= epoch }); i >= 0 {
		return l[i], true
	}
	return fenceRecord{}, false
}

// upTo drops the records after lsn, or all if that is 0.
func (l fenceRecords) upTo(lsn LSN) fenceRecords {
	return slices.DeleteFunc(l, func(f fenceRecord) bool { return f.lsn > lsn || lsn == 0 })
}

// since drops the records before an epoch.
func (l fenceRecords) since(epoch uint64) fenceRecords {
	return slices.DeleteFunc(l, func(f fenceRecord) bool { return f.epoch < epoch })
}

// checkWriter returns ErrSetBack if the journal shows that the writer of an epoch in the bucket is
// not part of its history.
func (v *Volume) checkWriter(epoch uint64, by volumelog.Identity) error {
	v.mu.RLock()
	f, known := v.fences.from(epoch)
	v.mu.RUnlock()
	replicated, foreign := f.owner.Node != uuid.Nil, false
	switch {
	case !known:
	case f.epoch > epoch: // a cluster opens an epoch only after its fence record is committed
		before, held := v.destage.Find(uint64(f.lsn - 1))
		recovered := f.lossy && f.epoch-before.Epoch >= lineage.RecoveryEpochs // a failover below quorum is lossy too
		foreign = replicated && !recovered && held && before.Epoch < epoch
	case f.writer != 0:
		foreign = f.writer != lineage.WriterOf(by.Nonce)
	default:
		foreign = replicated && f.owner.Node != by.Node
	}
	if foreign {
		return setBackf("epoch %d in the bucket has a writer that the journal does not know", epoch)
	}
	return nil
}

// explainRefusal returns ErrSetBack if the bucket has refused to open an epoch because this site has
// used it before. For a successor, a restore elsewhere or any other failure, it returns refusal.
func (v *Volume) explainRefusal(ctx context.Context, want volumelog.Want, refusal error) error {
	taken := errors.Is(refusal, volumelog.ErrFenced) || errors.Is(refusal, volumelog.ErrEpochTaken) || errors.Is(refusal, volumelog.ErrSuperseded)
	switch {
	case errors.Is(refusal, ErrSetBack), errors.Is(refusal, volumelog.ErrPurged):
		return refusal
	case errors.Is(refusal, volumelog.ErrAhead):
		return setBackf("%w", refusal)
	case !taken:
		return refusal
	}
	v.holdBack(refusal)
	newest, err := volumelog.NewestWriter(ctx, v.home.Bucket, v.id)
	for retry := backoff.New(work.RetryFirst, work.RetryMax); work.Unreachable(err) && v.replicated && retry.Wait(ctx) == nil; {
		newest, err = volumelog.NewestWriter(ctx, v.home.Bucket, v.id)
	}
	if err != nil || newest == nil || newest.Kind != volumelog.KindOpen || !lineage.SameRestore(newest.Generation, want.Generation) {
		return refusal
	}
	if newest.Writer == want.Writer || !v.lacksSuccessor(ctx, newest.Writer) {
		return refusal
	}
	return setBackf("this start has begun epoch %d, but another start has already written epoch %d to the bucket", want.Epoch, newest.Epoch)
}

// lacksSuccessor reports whether a writer that was found in the bucket cannot be this owner's
// successor. In a cluster the lease proves that, so it waits for a lease or the end of the role.
func (v *Volume) lacksSuccessor(ctx context.Context, found volumelog.Identity) bool {
	if !v.replicated {
		return found.Node == v.e.opt.Node
	}
	for retry := backoff.New(work.RetryFirst, work.RetryMax); v.replicator().Current() != nil; {
		if retry.Wait(ctx) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}

// holdBack keeps a replica from serving in an epoch that the bucket has refused.
func (v *Volume) holdBack(refusal error) {
	if v.replicated {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.refused = true
		v.standBy(fmt.Errorf("%w: %w", ErrStandby, refusal))
	}
}

// stopSetBack takes the volume out of service, and reports the loss.
func (v *Volume) stopSetBack(err error) error {
	if v.stop(StateFailed, err) {
		v.event("error", "writes_lost", ErrSetBack.Error()+", as after a restore from a backup: "+
			"writes that were not uploaded are lost, including any that were acknowledged since that start")
	}
	return err
}

// ReportCut announces that the volume has gone on without records which this replica held.
func (r *Replica) ReportCut(why string) { r.v.event("error", "writes_lost", why) }
