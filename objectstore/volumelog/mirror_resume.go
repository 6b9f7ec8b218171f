package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Gap is an owner's state of a volume, for a copy that lacks part of its log.
type Gap struct {
	Uploaded   Uploaded // its Position, LSN and Time are those of Entries
	Attributes Attributes
	Snapshots  *SnapshotTable
	Entries    iter.Seq2[Entry, error] // read twice
	Keys       *Keys
}

// CheckBehind returns ErrDiverged unless the copy only lags behind the owner, so that BridgeGap would
// discard none of its writes. Beyond CheckHistory, it finds a former owner that has gone on writing there.
// From may be nil. If it is readable, it supplies the terms that the owner does not remember.
func (b *Pair) CheckBehind(ctx context.Context, id uuid.UUID, u Uploaded) error {
	if err := b.CheckHistory(ctx, id, u); err != nil {
		return err
	}
	end, err := readReceipt(ctx, steady(b.To), id)
	ofFormerOwner := end != Receipt{} && end.Position.Epoch < u.Epoch && end.Writer.Node != toolNode
	if err != nil || !ofFormerOwner {
		return err
	}
	l := u.lineage()
	if l.Locate(end.Point()) == lineage.Unknown && b.From != nil {
		if stored, err := ReadLineage(ctx, b.From, id, end.Position.Epoch); err == nil && stored.Last().Epoch <= u.Epoch {
			for _, t := range l.From(stored.Last().Epoch + 1) { // a rollback may have erased them
				stored = stored.Append(t)
			}
			l = stored
		}
	}
	switch l.Locate(end.Point()) {
	case lineage.Forked:
		return fmt.Errorf("%w: node %v has made writes there that this site does not have", ErrDiverged, end.Writer.Node)
	case lineage.Unknown:
		if lineage.RestoredSince(end.Generation, u.Generation) { // otherwise both owners are of one site
			return fmt.Errorf("%w: node %v wrote it last there, and no record shows that the later restore has kept those writes", ErrDiverged, end.Writer.Node)
		}
	}
	return ctx.Err()
}

// BridgeGap lets an owner continue in a copy that ends too early. It records the objects that the
// map needs and the copy lacks as damaged, and writes the map as a checkpoint. It returns the size
// of the data in those objects. The owner must then begin a new epoch. The call may be repeated.
func BridgeGap(ctx context.Context, b objectstore.Bucket, id uuid.UUID, g Gap) (missingBytes int64, err error) {
	b = steady(b)
	u, at := g.Uploaded, g.Uploaded.Position
	if err := (&Pair{To: b}).CheckHistory(ctx, id, u); err != nil {
		return 0, err
	}
	if err := g.Keys.SyncCopy(ctx, b, Term{}); err != nil {
		return 0, err
	}
	if err := g.Keys.Load(ctx, b); err != nil {
		return 0, err
	}
	key, err := g.Keys.forWriting(ctx, b, id) // before any change, or the checkpoint would be unsigned
	if err != nil {
		return 0, err
	}
	open := &Header{
		Kind: KindOpen, Volume: id, Epoch: at.Epoch, Generation: u.Generation, Writer: cmp.Or(u.Writer, NewIdentity(toolNode)),
		FirstLSN: u.LSN + 1, LastLSN: u.LSN, Time: u.Time, Attributes: g.Attributes, Format: Format3, Records: u.records,
	}
	if h, err := (&walker{b: b, id: id}).newestOwner(ctx); err != nil {
		return 0, err
	} else if h != nil && h.Epoch == at.Epoch {
		open.Generation, open.Writer = h.Generation, h.Writer
	}
	w := newWriter(b, id, open, g.Keys)
	w.next = at.Seq

	damage, err := ReadDamage(ctx, b, id)
	if err != nil {
		return 0, err
	}
	if damage.Objects == nil {
		damage.Objects = map[Position]bool{}
	}
	inventory := Inventory{Bucket: b}
	for e, err := range g.Entries {
		if err != nil {
			return 0, err
		} else if e.Kind == ExtentZero {
			continue
		}
		p := e.Location.Position()
		if found, err := inventory.HasData(ctx, g.Snapshots.Resolve(id, p.Epoch), p); err != nil {
			return 0, err
		} else if !found && !damage.Objects[p] {
			damage.Objects[p] = false
			missingBytes += int64(e.Length)
		}
	}
	if err := w.PutDamage(ctx, damage); err != nil {
		return 0, err
	}
	if _, err := w.WriteMap(ctx, Checkpoint{at, u.LSN, u.Time}, g.Entries, MapOptions{Snapshots: g.Snapshots}); err != nil {
		return 0, err
	}
	present, err := listByKey(ctx, b, id)
	if err != nil {
		return 0, err
	}
	fences, err := findTempFences(ctx, objectstore.NewMem(), b, id, present)
	if err == nil {
		err = (&Copier{To: b}).removeTempFences(ctx, &copyPlan{Mirrored: Mirrored{ID: id}, present: present, tempFences: fences})
	}
	if err != nil {
		return 0, err
	}
	format.SetKey(open, key)
	body, err := encodeMark(open)
	if err == nil {
		err = putOnce(ctx, b, LogKey(id, open.Position()), body)
	}
	if err != nil && !errors.Is(err, errTaken) {
		return 0, err
	}
	return missingBytes, markComplete(ctx, b, id)
}
