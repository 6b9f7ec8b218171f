package volumelog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// A copy crosses a collected part of the log by a checkpoint. Neither may come first: objects beyond
// a gap read as damage, and so does a checkpoint without its objects. So the update closes the copy's
// log with temporary fences, copies the objects behind them, and puts the manifest last.

// toolNode stands for the node in objects that are written without a gateway.
var toolNode = uuid.MustParse("00000000-0000-4000-8000-000000000001")

// tempFencer is the writer of temporary fences.
var tempFencer = Identity{Node: toolNode, Nonce: toolNode}

// hidesOpen reports whether h is a temporary fence on the key of an open object.
func (h *Header) hidesOpen() bool { return h.Seq == 0 && h.Writer == tempFencer }

// crossing is a checkpoint of the source that the copy lacks, and the objects that it needs.
type crossing struct {
	manifest  *Manifest
	required  map[Position]bool // by its map
	snapshots map[Position]bool // by its snapshots
}

// bridge moves the copy to the source's newest complete checkpoint, if there is a newer one.
func (u *updater) bridge(ctx context.Context) error {
	c, err := u.chooseCrossing(ctx)
	if c == nil {
		return err
	}
	id, at := u.p.ID, c.manifest.Position
	if err := u.walk(ctx, func(ctx context.Context) (bool, error) { return u.closeLog(ctx, c) }); err != nil {
		return err
	}
	fenced := map[string]bool{}
	for _, p := range u.p.tempFences {
		fenced[LogKey(id, p)] = true
	}
	before := u.logBefore(at)
	if err := u.copyWhere(ctx, func(key string) bool { return before(key) && !fenced[key] }); err != nil {
		return err
	}
	if lacks := u.firstAbsent(c, func(key string) bool { return fenced[key] || u.p.skipped[key] }); lacks != "" {
		return u.halt(fmt.Errorf("the source is damaged: %s is corrupt", lacks))
	}
	// The checkpoint would cut off an owner that has restored the copy in the meantime.
	if later, err := laterEpoch(ctx, u.To, id, at.Epoch); err != nil {
		return err
	} else if key := LogKey(id, Position{Epoch: later}); later != 0 && u.p.present[key].Key == "" && !fenced[key] {
		return errDiffers(key)
	}
	// It would also lead readers past the fences of a successor's update, into a gap.
	if err := u.p.term.check(ctx, u.From, id); err != nil {
		return err
	}
	if err := u.copyWhere(ctx, func(key string) bool { return key == c.manifest.Key() }); err != nil {
		return err
	}
	if err = u.rewind(ctx); unreadable(err) {
		return u.halt(badCopyf("%w", err))
	}
	return err
}

// chooseCrossing returns the newest checkpoint beyond the copy's that the two buckets hold in full.
func (u *updater) chooseCrossing(ctx context.Context) (*crossing, error) {
	id := u.p.ID
	newer := u.selectKeys(func(key string) bool {
		return strings.HasPrefix(key, checkpointPrefix(id)) && key > checkpointKey(id, u.w.newest)
	})
	absent := func(key string) bool { return u.missing[key].Key == "" && u.p.present[key].Key == "" }
	for _, o := range slices.Backward(newer) {
		c, err := u.readCrossing(ctx, o.Key)
		if unreadable(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		lacks := u.firstAbsent(c, absent)
		if lacks == "" {
			return c, nil
		}
		if u.p.Err == nil {
			u.p.Err = fmt.Errorf("a checkpoint needs %s, which is missing", lacks)
		}
	}
	return nil, nil
}

// readCrossing reads a manifest from the source, and the rest from the copy, which has it by now.
func (u *updater) readCrossing(ctx context.Context, key string) (*crossing, error) {
	m, err := readManifestAt(ctx, u.From, key, nil)
	if errors.Is(err, objectstore.ErrNotFound) {
		return nil, u.p.vanish()
	} else if err != nil {
		return nil, err
	}
	c := &crossing{m, map[Position]bool{}, map[Position]bool{}}
	if err := addReferences(ctx, u.To, m, c.required); err != nil {
		return nil, err
	}
	for _, s := range m.Snapshots.All() {
		var usage map[Position]uint64
		snapshot, err := ReadSnapshot(ctx, u.To, m.Volume, s, nil)
		if err == nil {
			usage, err = ReadUsage(ctx, u.To, snapshot)
		}
		if err != nil && !unreadable(err) { // a damaged snapshot does not hold the volume back
			return nil, err
		}
		for p := range usage {
			c.snapshots[p] = true
		}
	}
	maps.DeleteFunc(c.required, func(p Position, _ bool) bool { return u.p.accepted[p] || m.Snapshots.Inherited(p.Epoch) })
	for _, keys := range []map[string]objectstore.Info{u.missing, u.p.present} {
		for key := range keys { // a thinned object has another key, and is copied before the manifest
			if p, _, thin := parseThin(strings.TrimPrefix(key, logPrefix(m.Volume))); thin && c.required[p] {
				delete(c.required, p)
				c.snapshots[p] = true
			}
		}
	}
	maps.DeleteFunc(c.snapshots, func(p Position, _ bool) bool { return u.p.accepted[p] })
	return c, nil
}

// firstAbsent returns the lowest absent key that the checkpoint's map requires, or "".
func (u *updater) firstAbsent(c *crossing, absent func(key string) bool) (first string) {
	for p := range c.required {
		if key := LogKey(u.p.ID, p); absent(key) && (first == "" || key < first) {
			first = key
		}
	}
	return first
}

// closeLog stores an object at the end of the copy's log, unless that has reached the checkpoint.
// A temporary fence takes only a key that the checkpoint does not need.
func (u *updater) closeLog(ctx context.Context, c *crossing) (bool, error) {
	id, at := u.p.ID, u.w.pos
	if !at.Before(c.manifest.Position) {
		return false, nil
	}
	stored, err := u.copyRun(ctx, func(p Position) bool { return c.required[p] || c.snapshots[p] })
	if stored || err != nil {
		return stored, err
	}
	if c.required[at] {
		return false, u.halt(fmt.Errorf("the source is damaged: %s is corrupt", LogKey(id, at)))
	}
	if o, found := u.missing[LogKey(id, at)]; found && o.Size <= HeaderBlock {
		if h, err := readHeader(ctx, u.From, id, at, o.Size); err == nil && h.Kind == KindFence { // it serves as well
			return u.copyRun(ctx, func(p Position) bool { return p == at })
		} else if err != nil && !unreadable(err) && !errors.Is(err, ErrPurged) {
			return false, err
		}
	}
	// The fence is the same in every run, so a late PUT of an earlier run is recognized.
	_, err = (&walker{b: u.To, id: id, pos: at}).fencer(tempFencer, 1, Attributes{})(ctx)
	if errors.Is(err, errTaken) {
		return false, errDiffers(LogKey(id, at))
	}
	u.p.tempFences = append(u.p.tempFences, at)
	return err == nil, err
}

// findTempFences returns the temporary fences that an interrupted update has left in the copy, in
// order, and removes them from its listing. They lie after the copy's second newest checkpoint.
func findTempFences(ctx context.Context, from, to objectstore.Bucket, id uuid.UUID, copied map[string]objectstore.Info) (fences []Position, err error) {
	var older, newer Position
	for _, key := range slices.Sorted(maps.Keys(copied)) { // checkpoints sort before the log
		if at, ok := parsePosition(strings.TrimPrefix(key, checkpointPrefix(id))); ok {
			older, newer = newer, at
		}
		at, inLog := parsePosition(strings.TrimPrefix(key, logPrefix(id)))
		if !inLog || copied[key].Size > HeaderBlock || at.Before(older) {
			continue
		}
		h, err := readHeader(ctx, to, id, at, -1)
		if err != nil && !unreadable(err) && !errors.Is(err, ErrPurged) {
			return nil, err
		}
		if err != nil || h.Kind != KindFence || h.Writer != tempFencer {
			continue
		}
		// If the source has it too, the source is itself a copy, and the fence is part of its log.
		if same, err := sameObject(ctx, from, to, key); err != nil {
			return nil, err
		} else if !same {
			fences = append(fences, at)
			delete(copied, key)
		}
	}
	return fences, nil
}

// removeTempFences frees their keys for the source's objects.
func (m *Mirror) removeTempFences(ctx context.Context, p *mirrorPlan) error {
	var keys []string
	for _, at := range p.tempFences {
		keys = append(keys, LogKey(p.ID, at))
	}
	p.tempFences = nil
	return deleteKeys(ctx, m.To, keys)
}
