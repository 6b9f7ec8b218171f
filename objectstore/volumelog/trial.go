package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/isergate/isergate/objectstore"
)

// trialListedBytes is the live data up to which a trial looks for every object, as a restore does.
// Above it the listing is left to the scrub, which works in windows.
const trialListedBytes = 256 << 30

// Trial is what a restore would get from a bucket.
type Trial struct {
	LSN     uint64
	Samples []Sample
	// AcceptedLoss means that the restore needs AllowLoss, for damage that an operator has accepted.
	AcceptedLoss bool
}

// Sample is one sector of a volume.
type Sample struct {
	Entry
	Data []byte // the first sector of the entry's payload; nil for zeros
}

// ErrImportUnfinished is a finding of Try that a mirror's lag can explain: no receipt covers that record.
var ErrImportUnfinished = errors.New(`the record of the import's end is missing: run "isergate volume verify"`)

// Try reads the volume as a restore on an empty node would, checks that the log includes the
// receipt, and reads some random sectors. It writes nothing, and reads a few parts of a layered map.
// keys must not be loaded yet. Of a receipt without a writer, only the LSN is required.
//
// The error Is ErrBadCopy or ErrDiverged if a restore would fail or lose data. Concurrent collection
// can cause the former, so the caller must confirm it. Other errors are the store's.
func (r Receipt) Try(ctx context.Context, b objectstore.Bucket, keys *Keys, random *rand.Rand) (Trial, error) {
	t := &trial{
		walker:  walker{b: steady(b), id: r.Volume, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, replay: Replay{Keys: keys}},
		sampler: sampler{random: random},
	}
	err := t.replayTo(ctx, r)
	if err == nil {
		err = t.readData(ctx)
	}
	if errors.Is(err, objectstore.ErrArchived) {
		return Trial{}, badCopyf("%w", err)
	}
	return t.result, copyVerdict(err)
}

type trial struct {
	walker
	sampler sampler
	result  Trial
}

// replayTo ends at the first upload after the receipt.
func (t *trial) replayTo(ctx context.Context, r Receipt) error {
	if err := t.checkTombstone(ctx); err != nil {
		return err
	}
	if err := t.replay.Keys.Load(ctx, t.b); err != nil {
		return err
	}
	track := func(m *Manifest) {
		if t.referenced = nil; m != nil && m.LiveBytes <= trialListedBytes {
			t.referenced = map[Position]bool{}
		}
		t.sampler.reset()
	}
	anonymous := r.Writer == Identity{}
	t.replay.Reset = func(m *Manifest) error { track(m); return nil }
	t.replay.Entry = func(e Entry) error { t.sampler.offer(e); return nil }
	t.replay.Shares = func(source *Manifest) bool { track(source); return true }
	t.replay.Share = func(_, source *Manifest) error { return t.sampler.drawFromLayers(ctx, t.b, source) }
	t.replay.Apply = func(h *Header) error {
		if (anonymous || h.Writer == r.Writer) && !h.Position().Before(r.Position) {
			return errPastReceipt
		}
		t.sampler.apply(h)
		return nil
	}
	var end Receipt
	t.trackEnd(&end)
	err := t.load(ctx)
	if err == nil {
		err = t.walk(ctx, math.MaxUint64, nil)
	}
	if err = unstop(err); err != nil && err != errPastReceipt {
		return err
	}
	t.onFence(t.pos)
	if t.result.LSN = t.lsn; anonymous {
		r.Writer, r.Generation, r.Position = end.Writer, end.Generation, Position{}
	}
	return r.reachedBy(ctx, t.b, end)
}

// readData checks what a restore needs besides the log, and reads the samples.
func (t *trial) readData(ctx context.Context) error {
	if incomplete, err := isIncomplete(ctx, t.b, t.id); err != nil || incomplete {
		return cmp.Or(err, badCopyf("its first copy is marked as unfinished"))
	}
	if disk, err := ReadDisk(ctx, t.b, t.id); err != nil || disk.Incomplete {
		return cmp.Or(err, badCopyf("%w", ErrImportUnfinished))
	}
	ancestry, err := restoreTable(ctx, t.b, t.id, t.snapshots)
	if err != nil {
		return err
	}
	if err := CheckPins(ctx, t.b, t.id, ancestry); err != nil {
		return err
	}
	known, err := ReadDamage(ctx, t.b, t.id)
	if err != nil {
		return err
	}
	for p, accepted := range known.Objects {
		if accepted {
			t.result.AcceptedLoss = true
			delete(t.referenced, p)
		}
	}
	if missing, err := t.missingData(ctx); err != nil {
		return err
	} else if len(missing) > 0 {
		return fmt.Errorf("%w (%d missing in total)", missing[0].Err, len(missing))
	}
	reader, buf := Reader{Keys: t.replay.Keys, Tables: NewTableCache(1 << 20)}, make([]byte, MaxFrameBytes)
	slices.SortFunc(t.sampler.sectors, func(a, b Entry) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, e := range slices.Compact(t.sampler.sectors) {
		s := Sample{Entry: e}
		if e.Kind != ExtentZero {
			if known.Objects[e.Location.Position()] {
				continue
			}
			if s.Data, err = t.readSector(ctx, reader, e.Location, buf); err != nil {
				return err
			}
		}
		t.result.Samples = append(t.result.Samples, s)
	}
	return nil
}

func (t *trial) readSector(ctx context.Context, r Reader, loc Location, buf []byte) (data []byte, err error) {
	id := t.snapshots.Resolve(t.id, loc.Epoch)
	key := LogKey(id, loc.Position())
	frame, offset := loc.Frame()
	err = certain(func() error {
		f, err := r.FetchData(ctx, t.b, id, loc, frame, 1, buf)
		if err != nil {
			return about("read", key, err)
		}
		payloads, err := f.Decode()
		if err != nil {
			return err
		}
		if len(payloads) == 0 || len(payloads[0]) < offset+sector || !f.Has(loc, sector) {
			return corruptf("%s lacks sector %d", key, loc.Sector)
		}
		data = slices.Clone(payloads[0][offset : offset+sector])
		return nil
	})
	return data, err
}
