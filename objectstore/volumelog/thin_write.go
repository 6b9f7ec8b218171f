package volumelog

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"math/big"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// Thinning is the plan to thin one object.
type Thinning struct {
	Object *StoredObject
	Bytes  int64 // of payload that it keeps, before compression

	root Position // the older retained checkpoint
	kept big.Int  // a bit for each sector
}

// PlanThinning finds the sectors that are still needed of some pinned data objects of s. It returns
// no plans unless the retained checkpoints allow it.
//
// Every later state derives from the older retained checkpoint or from a snapshot that it names.
// Between rollbacks an object's data only dies, so of the maps since the last rollback, the first one
// after the object needs all that the others need. Earlier snapshots, and those of past states, are
// all read. The log of the history is not thinned.
func (c *Collector) PlanThinning(ctx context.Context, s *Survey, objects []*StoredObject) (plans []*Thinning, err error) {
	if s.Retained == nil || !s.Retained[1].Layered { // older releases stop at that
		return nil, nil
	}
	if err := c.readBack(ctx, s.Retained); err != nil {
		return nil, err
	}
	root, byObject := s.Retained[0], map[Position]*Thinning{}
	end := cmp.Or(root.Snapshots.HistoryStart(), root.Position)
	for _, o := range objects {
		if o.Role == RoleData && !o.Dead && o.Position.Before(end) {
			plans = append(plans, &Thinning{Object: o, root: root.Position})
			byObject[o.Position] = plans[len(plans)-1]
		}
	}
	var covered Position // by the maps since the last rollback
	needed := func(from, to Position) bool {
		return slices.ContainsFunc(plans, func(t *Thinning) bool { return Window{From: from, To: to}.Has(t.Object.Position) })
	}
	keep := func(e Entry) error {
		if t := byObject[e.Location.Position()]; t != nil {
			for i := range int(format.PayloadBytes(e.Kind, e.Length, e.BlockLength) / sector) {
				if at := int(e.Location.Sector) + i; t.kept.Bit(at) == 0 {
					t.kept.SetBit(&t.kept, at, 1)
					t.Bytes += sector
				}
			}
		}
		return nil
	}
	for _, snapshot := range root.Snapshots.All() {
		var from Position
		if snapshot.LSN > root.Snapshots.Base.LSN && !snapshot.IsPast() {
			from, covered = covered, snapshot.Position
		}
		if !needed(from, snapshot.Position) {
			continue
		}
		m, err := ReadSnapshot(ctx, c.b, c.w.id, snapshot, c.w.keys)
		if err == nil {
			err = ReadCheckpoint(ctx, c.b, m, keep)
		}
		if err != nil {
			return nil, fmt.Errorf("snapshot %s: %w", snapshot.Name, err)
		}
	}
	if needed(covered, root.Position) {
		if err := ReadCheckpoint(ctx, c.b, root, keep); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(plans, func(t *Thinning) bool { return t.Bytes == 0 }), nil
}

// Thin stores the thinned object and returns its size. A later survey finds the old one dead. pace is
// called with the size before the upload. Unlike the Collector's other methods, it may run in parallel.
func (c *Collector) Thin(ctx context.Context, t *Thinning, pace func(context.Context, int64) error) (int64, error) {
	source, payload, err := c.readForThinning(ctx, t)
	if err != nil {
		return 0, err
	}
	var runs [][2]int // of sectors
	for at := range t.kept.BitLen() {
		if n := len(runs) - 1; t.kept.Bit(at) == 1 && n >= 0 && runs[n][1] == at {
			runs[n][1]++
		} else if t.kept.Bit(at) == 1 {
			runs = append(runs, [2]int{at, at + 1})
		}
	}
	p, random := t.Object.Position, uuid.New()
	h := Header{
		Kind: KindData, Volume: c.w.id, Epoch: p.Epoch, Seq: thinTag | le.Uint64(random[:])>>2, Generation: source.Generation, Writer: source.Writer,
		FirstLSN: p.Seq, LastLSN: p.Seq, Time: source.Time, Attributes: Attributes{SizeBytes: MaxPayload, BlockSize: sector},
		Format: Format3,
	}
	format.SealingOf(&h).Compress = source.Features&FeatureCompressed != 0
	if source.KeyID != 0 {
		format.SetKey(&h, c.w.keys.loaded()[c.w.id])
		rand.Read(h.Salt[:])
	}
	var b Builder
	if err := b.Reset(len(runs), int(t.Bytes)); err != nil {
		return 0, err
	}
	for _, run := range runs {
		data := payload(run[0]*sector, run[1]*sector)
		if data == nil {
			return 0, corruptf("%s lacks data that a snapshot needs", t.Object.Key)
		}
		if err := b.AppendData(p.Seq, uint64(run[0])*sector, data); err != nil {
			return 0, err
		}
	}
	body, err := b.Finish(&h)
	if err == nil {
		err = pace(ctx, int64(len(body)))
	}
	if err != nil {
		return 0, err
	}
	key := thinKey(c.w.id, p, t.root, h.Seq)
	if err := putOnce(ctx, c.b, key, body); err != nil {
		return 0, about("put", key, err)
	}
	return int64(len(body)), nil
}

// readForThinning reads an object, and returns a function for ranges of the original payload. That
// returns nil for a range that the object lacks.
func (c *Collector) readForThinning(ctx context.Context, t *Thinning) (*Header, func(from, to int) []byte, error) {
	if !t.Object.Thinned {
		h, payload, err := Reader{Keys: c.w.keys}.ReadObject(ctx, c.b, c.w.id, t.Object.Position)
		return h, func(from, to int) []byte {
			if to > len(payload) {
				return nil
			}
			return payload[from:to]
		}, err
	}
	old := newThinObject(c.w.id, t.Object.Key)
	payload, err := old.read(ctx, c.b, c.w.keys)
	return old.header, func(from, to int) []byte {
		if !old.has(uint64(from), uint64(to)) {
			return nil
		}
		data := make([]byte, to-from)
		old.expand(data, uint64(from), payload, 0)
		return data
	}, err
}
