package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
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

// Try is Examine at a cost that does not grow with the volume: it reads the log up to the receipt,
// a few parts of a layered map, and some random sectors.
// keys must not be loaded yet. Of a receipt without a writer, only the LSN is required.
//
// The error Is ErrBadCopy or ErrDiverged if a restore would fail or lose data. Concurrent collection
// can cause the former, so the caller must confirm it. Other errors are the store's.
func (r Receipt) Try(ctx context.Context, b objectstore.Bucket, keys *Keys, random *rand.Rand) (Trial, error) {
	var t *trial
	err := certainOf(func() error {
		t = newTrial(ctx, b, r, keys, random)
		return t.run(ctx, t.readSamples)
	}, errOvertaken)
	if errors.Is(err, objectstore.ErrArchived) {
		return Trial{}, badCopyf("%w", err)
	}
	if err = cmp.Or(err, t.Err()); errors.Is(err, ErrImportUnfinished) {
		err = fmt.Errorf(`%w: run "isergate volume verify"`, err)
	}
	return Trial{t.lsn, t.samples, t.AcceptedLoss}, err
}

type trial struct {
	*examination
	sampler sampler
	samples []Sample
}

// newTrial returns an examination that ends at the first upload after the receipt.
func newTrial(ctx context.Context, b objectstore.Bucket, r Receipt, keys *Keys, random *rand.Rand) *trial {
	need, anonymous := Need{Through: &r, Depth: DepthListing, Keys: keys}, r.Writer == Identity{}
	if anonymous {
		need.Through, need.LSN = nil, r.LSN
	}
	t := &trial{examination: newExamination(b, r.Volume, need), sampler: sampler{random: random}}
	track := func(m *Manifest) {
		if t.referenced = nil; m != nil && m.LiveBytes <= trialListedBytes {
			t.referenced = map[Position]bool{}
		}
		t.sampler.reset()
	}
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
	return t
}

func (t *trial) readSamples(ctx context.Context) (err error) {
	if !maps.Equal(t.dropAccepted(t.referenced), t.baseData) { // after a rollback
		if _, err := t.requireData(ctx, &t.inventory, t.referenced); err != nil {
			return err
		}
	}
	reader, buf := Reader{Keys: t.replay.Keys, Tables: NewTableCache(1 << 20)}, make([]byte, MaxFrameBytes)
	slices.SortFunc(t.sampler.sectors, func(a, b Entry) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, e := range slices.Compact(t.sampler.sectors) {
		s := Sample{Entry: e}
		if e.Kind != ExtentZero {
			if t.known.Objects[e.Location.Position()] {
				continue
			}
			if s.Data, err = t.readSector(ctx, reader, e.Location, buf); err != nil {
				return err
			}
		}
		t.samples = append(t.samples, s)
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
