package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/journal"
)

// Attempt describes a write to a replicated volume whose result was lost in a failover.
type Attempt struct {
	Epoch uint64 // the only epoch in which the write could take effect
	FUA   bool   // it must reach the flush level

	// LSN is that of the write. If it is 0, the fields below identify the write instead.
	LSN LSN

	After       LSN    // an LSN that the epoch had reached before the write was sent; 0: none known
	LBA, Blocks uint64 // in logical blocks
	Zero        bool   // the write deallocates the blocks
	Sum         uint64 // otherwise the XXH3 of its data; 0: not known
}

// Outcome is what became of an Attempt. Nodes exchange the values.
type Outcome uint8

// Outcomes.
const (
	OutcomeUnknown    Outcome = 0
	OutcomeNotApplied Outcome = 1 // it had no effect and never will
	OutcomeApplied    Outcome = 2 // it took effect and reached its level
	OutcomeBlocked    Outcome = 3 // it took effect, and the wait for its level ended with ErrBusy
)

// InDoubtError is the ErrStandby or disk failure of a write that was journaled before this node stopped
// serving the volume. Volume.Outcome, on the next owner, tells whether the write survived.
type InDoubtError struct {
	Attempt Attempt
	Err     error
}

func (e *InDoubtError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *InDoubtError) Unwrap() error { return e.Err }

// notTaken marks the error of a write that has not reached the journal, if another node may take it.
func (v *Volume) notTaken(err error) error {
	if errors.Is(err, ErrStandby) {
		return ErrNotTaken
	}
	if cause := cmp.Or(v.over(), err); v.replicated && IsDiskFailure(cause) {
		return fmt.Errorf("%w: %w", ErrNotTaken, cause)
	}
	return err
}

// LastLSN returns an LSN below that of every write that begins later in the current epoch.
func (v *Volume) LastLSN() LSN { return v.local.get().LSN }

// Serving returns nil if the volume accepts commands, or else the error that they end with.
func (v *Volume) Serving() error { return v.serving() }

// Outcome tells what became of a write that is no longer in flight anywhere, and waits for its
// level if it took effect. It fails with ErrStandby unless this node serves the volume.
func (v *Volume) Outcome(ctx context.Context, a Attempt) (Outcome, error) {
	term := v.offices.Load()
	if err := v.serving(); err != nil || !v.replicated {
		return OutcomeUnknown, err
	}
	v.mu.RLock()
	block := uint64(v.cfg.BlockSize)
	outcome := v.history.outcome(a, block)
	v.mu.RUnlock()

	var err error
	if outcome == OutcomeUnknown && a.Sum != 0 {
		var sum uint64
		if sum, err = v.sum(ctx, int64(a.LBA*block), int64(a.Blocks*block)); err == nil && sum == a.Sum {
			outcome = OutcomeApplied
		}
	}
	if outcome == OutcomeApplied {
		last := v.LastLSN()
		if err = v.reach(ctx, v.Due(a.FUA), last); errors.Is(err, ErrBusy) {
			outcome, err = OutcomeBlocked, nil
		} else if err == nil && term == v.offices.Load() {
			v.acked.advance(last, time.Now())
		}
	}
	if term != v.offices.Load() || v.rep.Current() != nil {
		err = ErrStandby
	}
	if err != nil {
		return OutcomeUnknown, err
	}
	return outcome, nil
}

// sum returns the XXH3 of n bytes of the volume.
func (v *Volume) sum(ctx context.Context, off, n int64) (uint64, error) {
	const step = 1 << 20
	h := xxh3.New()
	for end := off + n; off < end; off += step {
		b, err := v.Read(ctx, off, min(step, end-off))
		if err != nil {
			return 0, err
		}
		for _, p := range b.Buffers() {
			_, _ = h.Write(p) // never fails
		}
		b.Release()
	}
	return h.Sum64(), nil
}

// historyRecords bounds a history to 256 KiB.
const historyRecords = 8192

// logHistory remembers where the newest records of a replica's log wrote, also after they were
// destaged. It is kept in memory only.
type logHistory struct {
	ring   []pastRecord // grows to historyRecords
	oldest int          // index in ring
	last   LSN          // of the newest record; the others precede it without a gap
}

type pastRecord struct {
	epoch, off, length uint64
	kind               journal.Kind
}

func (h *logHistory) add(rec *journal.Record) {
	if LSN(rec.LSN) != h.last+1 {
		*h = logHistory{}
	}
	h.last = LSN(rec.LSN)
	r := pastRecord{rec.Epoch, rec.Offset, rec.Length, rec.Kind}
	if len(h.ring) < historyRecords {
		h.ring = append(h.ring, r)
		return
	}
	h.ring[h.oldest] = r
	h.oldest = (h.oldest + 1) % historyRecords
}

// resetHistory drops the history if s cuts the log or starts it anew.
func (v *Volume) resetHistory(s *Standing) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if s.Incarnation != v.standing.Incarnation || s.End != v.history.last {
		v.history = logHistory{}
	}
}

// outcome searches for the attempt's record, newest first.
func (h *logHistory) outcome(a Attempt, blockSize uint64) Outcome {
	off, length := a.LBA*blockSize, a.Blocks*blockSize
	if a.LSN != 0 {
		a.After = a.LSN - 1
	}
	overwritten := false
	for age := range h.ring {
		r, lsn := h.ring[(h.oldest+len(h.ring)-1-age)%len(h.ring)], h.last-LSN(age)
		if r.epoch < a.Epoch || lsn <= a.After {
			return OutcomeNotApplied
		}
		switch {
		case r.epoch != a.Epoch || r.kind == journal.KindNote:
		case lsn == a.LSN:
			return OutcomeApplied
		case a.LSN == 0 && r.off == off:
			// The record may be another initiator's. That does not matter if the blocks are now as
			// the attempt would have left them.
			if a.Zero && r.kind == journal.KindZero && r.length == length && !overwritten {
				return OutcomeApplied
			}
			return OutcomeUnknown
		}
		if lsn == a.After+1 {
			return OutcomeNotApplied
		}
		overwritten = overwritten || r.off < off+length && off < r.off+r.length
	}
	return OutcomeUnknown
}
