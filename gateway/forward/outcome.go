package forward

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Log is this node's replica of a volume's log. See the methods of cache.Volume.
type Log interface {
	LastLSN() cache.LSN
	Outcome(ctx context.Context, n scsi.Nexus, a cache.Attempt) (cache.Outcome, error)
}

// Logs returns the Log of a volume, or nil if this node has none.
type Logs func(volume uuid.UUID) Log

func (l Logs) of(volume uuid.UUID) Log {
	if l == nil {
		return nil
	}
	return l(volume)
}

// Hold is scsi.Failover.Hold for a volume.
func (f *Forwarder) Hold(ctx context.Context, v Volume) {
	ctx, cancel := context.WithTimeout(ctx, f.opt.Patience)
	defer cancel()
	for retry := backoff.New(firstPause, lastPause); retry.Wait(ctx) == nil; {
		if _, err := v.Place(); err == nil || errors.Is(err, scsi.ErrHere) {
			return
		}
	}
}

// Confirm is scsi.Failover.Confirm for a volume.
func (f *Forwarder) Confirm(ctx context.Context, v Volume, n scsi.Nexus, cause error) error {
	if doubt, ok := errors.AsType[*cache.InDoubtError](cause); ok {
		switch f.outcome(ctx, v, n, doubt.Attempt) {
		case cache.OutcomeApplied:
			return nil
		case cache.OutcomeNotApplied:
			return fmt.Errorf("%w: %w", scsi.ErrNotWritten, cause)
		case cache.OutcomeBlocked:
			return scsi.ErrBusy
		}
	}
	return cause
}

// answerLost ends a command that was in flight when the connection to the owner was lost. The
// command can no longer take effect, but it may have.
func (f *Forwarder) answerLost(ctx context.Context, v Volume, c *call, r *request, early []byte) (scsi.Result, error) {
	effect := scsi.EffectOf(r.cdb, early)
	outcome := cache.OutcomeUnknown
	switch {
	case effect.Kind == scsi.EffectNone:
		outcome = cache.OutcomeNotApplied
	case effect.Kind == scsi.EffectWrite && c.sent < min(r.out, scsi.MaxLanding, int64(effect.Blocks)*512):
		outcome = cache.OutcomeNotApplied // the owner never had a whole piece, at any block size
	case effect.Blocks > 0:
		a := cache.Attempt{
			Epoch: r.epoch, After: c.after, LBA: effect.LBA, Blocks: effect.Blocks,
			FUA: effect.FUA, Zero: effect.Kind == scsi.EffectZero,
		}
		if effect.Kind == scsi.EffectWrite && c.sent == r.out && int64(effect.Blocks)*512 <= r.out {
			a.Sum = c.sum.Sum64()
		}
		outcome = f.outcome(ctx, v, r.nexus, a)
	}
	answer := scsi.ErrOutcomeUnknown
	switch {
	case outcome == cache.OutcomeApplied:
		return scsi.Result{DataOut: r.out}, nil
	case outcome != cache.OutcomeUnknown:
		f.Hold(ctx, v)
		answer = scsi.ErrBusy
	case effect.Kind == scsi.EffectCompare: // a retry could miscompare with the first try
		answer = scsi.ErrUnmet
	case effect.Kind == scsi.EffectWrite && r.out > scsi.MaxLanding:
		answer = scsi.ErrPartlyWritten
	}
	return scsi.Result{}, fmt.Errorf("%w: %w", answer, errLost)
}

// outcome asks the owner of the volume, which may be this node, what became of a write.
func (f *Forwarder) outcome(ctx context.Context, v Volume, n scsi.Nexus, a cache.Attempt) cache.Outcome {
	for deadline := time.Now().Add(f.opt.Patience); ; {
		c := call{f: f, head: header{kind: query}}
		res, err := f.perform(ctx, v, &c, func(epoch uint64) []byte {
			return appendQuery(nil, unit{v.ID(), epoch, n}, a)
		})
		outcome := cache.Outcome(res.Status)
		if log := f.opt.Logs.of(v.ID()); log != nil && errors.Is(err, scsi.ErrHere) {
			outcome, err = log.Outcome(ctx, n, a)
		}
		if err == nil {
			return outcome
		}
		movedAgain := errors.Is(err, errLost) || errors.Is(err, cache.ErrStandby)
		if !movedAgain || time.Now().After(deadline) || backoff.Sleep(ctx, lastPause) != nil {
			return cache.OutcomeUnknown
		}
	}
}

// query begins to answer another node's question about a write.
func (in *incoming) query(h header, b []byte) error {
	u, a, err := decodeQuery(b)
	if err != nil {
		return err
	}
	if in.owner.unit(u.volume, u.epoch) == nil {
		return in.send(header{kind: result, flag: true, task: h.task})
	}
	t, err := in.begin(h, u)
	if err != nil {
		return err
	}
	in.running.Go(func() {
		outcome, err := cache.OutcomeUnknown, error(nil)
		if t.log != nil {
			outcome, err = t.log.Outcome(t.ctx, u.nexus, a)
		}
		t.refused = errors.Is(err, cache.ErrStandby)
		t.end(scsi.Result{Status: scsi.Status(outcome)})
	})
	return nil
}

// position is a point in a volume's log.
type position struct {
	epoch uint64
	lsn   cache.LSN
}

// reached notes that the owner's log of a volume has reached p, and returns the highest LSN known
// in p's epoch.
func (f *Forwarder) reached(volume uuid.UUID, p position) cache.LSN {
	f.mu.Lock()
	defer f.mu.Unlock()
	known := f.positions[volume]
	if p.epoch == known.epoch {
		p.lsn = max(p.lsn, known.lsn)
	}
	if p.epoch >= known.epoch {
		f.positions[volume] = p
	}
	return p.lsn
}

const (
	attemptBytes = 6*8 + 1
	attemptFUA   = 1
	attemptZero  = 2
)

func appendQuery(b []byte, u unit, a cache.Attempt) []byte {
	b = u.append(b)
	for _, x := range []uint64{a.Epoch, uint64(a.LSN), uint64(a.After), a.LBA, a.Blocks, a.Sum} {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	var flags byte
	if a.FUA {
		flags |= attemptFUA
	}
	if a.Zero {
		flags |= attemptZero
	}
	return append(b, flags)
}

func decodeQuery(b []byte) (unit, cache.Attempt, error) {
	f := fields{b: b}
	u := f.unit()
	a := cache.Attempt{Epoch: f.u64(), LSN: cache.LSN(f.u64()), After: cache.LSN(f.u64()), LBA: f.u64(), Blocks: f.u64(), Sum: f.u64()}
	flags := f.u8()
	a.FUA, a.Zero = flags&attemptFUA != 0, flags&attemptZero != 0
	if f.bad || len(f.b) > 0 || flags&^(attemptFUA|attemptZero) != 0 {
		return u, a, fmt.Errorf("%w: a query of %d bytes", errGarbage, len(b))
	}
	return u, a, nil
}
