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
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// A copy crosses a collected part of the log by a checkpoint. Neither may come first: objects beyond
// a gap read as damage, and so does a checkpoint without its objects. So the update closes the copy's
// log with temporary fences, copies the objects behind them, and puts the manifest last. Before that
// it announces the manifest, because the put may arrive during the next update.

// announcedPrefix is followed by the position of a manifest that an update may have sent.
func announcedPrefix(id uuid.UUID) string { return volumePrefix(id) + "announced/" }

// toolNode stands for the node in objects that are written without a gateway.
var toolNode = uuid.MustParse("00000000-0000-4000-8000-000000000001")

// tempFencer is the writer of temporary fences.
var tempFencer = Identity{Node: toolNode, Nonce: toolNode}

// hidesOpen reports whether h is a temporary fence on the key of an open object.
func hidesOpen(h *Header) bool { return h.Seq == 0 && h.Writer == tempFencer }

// crossing is a checkpoint of the source that the copy lacks, and the objects that it needs.
type crossing struct {
	manifest *Manifest
	required map[Position]bool // by its map
}

// bridge moves the copy to the source's newest complete checkpoint, if there is a newer one.
func (u *updater) bridge(ctx context.Context) error {
	c, err := u.chooseCrossing(ctx)
	if c == nil {
		return err
	}
	id, at := u.p.ID, c.manifest.Position
	if err := u.walk(ctx, func(ctx context.Context) (bool, error) { return u.closeLog(ctx, c, u.w.pos) }); err != nil {
		return err
	}
	for _, late := range u.p.announced() {
		if err := u.closeLogFrom(ctx, c, late); err != nil {
			return err
		}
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
	if key := announcedPrefix(id) + at.Path(); len(fenced) > 0 {
		if err := putMark(ctx, u.To, key, "this checkpoint may arrive"); err != nil {
			return err
		}
		u.p.present[key] = objectstore.Info{Key: key}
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
	c := &crossing{m, map[Position]bool{}}
	if err := layers.AddReferences(ctx, u.To, m, c.required); err != nil {
		return nil, err
	}
	maps.DeleteFunc(c.required, func(p Position, _ bool) bool {
		return u.p.accepted[p] || u.p.old.has(p) || m.Snapshots.Inherited(p.Epoch)
	})
	for _, keys := range []map[string]objectstore.Info{u.missing, u.p.present} {
		for key := range keys { // a thinned object has another key, and is copied before the manifest
			if p, _, thin := parseThin(strings.TrimPrefix(key, logPrefix(m.Volume))); thin {
				delete(c.required, p)
			}
		}
	}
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

// announced returns the positions of the manifests that updates have announced in the copy.
func (p *copyPlan) announced() (positions []Position) {
	prefix := announcedPrefix(p.ID)
	for key := range p.present {
		if at, ok := parsePosition(strings.TrimPrefix(key, prefix)); ok {
			positions = append(positions, at)
		}
	}
	return positions
}

// closeLogFrom closes the log as a reader would find it after an announced manifest has arrived.
// Later epochs are closed already.
func (u *updater) closeLogFrom(ctx context.Context, c *crossing, at Position) error {
	for u.w.newest.Before(at) && at.Before(c.manifest.Position) {
		h, err := readHeader(ctx, u.To, u.p.ID, at, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			if stored, err := u.closeLog(ctx, c, at); !stored {
				return err
			}
		} else if err != nil || h.Kind == KindFence {
			return err
		} else {
			at.Seq++
		}
	}
	return nil
}

// closeLog stores objects at an end of the copy's log, unless that has reached the checkpoint. It
// continues the log where it can. A temporary fence never takes the key of data that the source has,
// because its deletion may arrive after that data.
func (u *updater) closeLog(ctx context.Context, c *crossing, at Position) (bool, error) {
	id := u.p.ID
	if !at.Before(c.manifest.Position) {
		return false, nil
	}
	stored, err := u.copyRun(ctx, at, c.manifest.Position, func(h *Header) bool { return u.continues(c, h) })
	if stored || err != nil {
		return stored, err
	}
	if c.required[at] {
		return false, u.halt(fmt.Errorf("the source is damaged: %s is corrupt", LogKey(id, at)))
	}
	// The fence is the same in every run, so a late PUT of an earlier run is recognized.
	_, err = (&walker{b: u.To, id: id, pos: at, maxEpoch: u.nextPlannedEpoch(c, at.Epoch)}).fencer(tempFencer, 1, Attributes{})(ctx)
	if errors.Is(err, errTaken) {
		return false, errDiffers(LogKey(id, at))
	}
	u.p.tempFences = append(u.p.tempFences, at)
	return err == nil, err
}

// nextPlannedEpoch returns the first later epoch that the update copies anything to. One temporary
// fence closes the skipped epochs before it.
func (u *updater) nextPlannedEpoch(c *crossing, after uint64) uint64 {
	next := c.manifest.Epoch
	for key := range u.missing {
		if epoch := ParseKey(key).Log.Epoch; epoch > after {
			next = min(next, epoch)
		}
	}
	return next
}

// continues reports whether the copy is restorable when its log ends with the source's object h.
func (u *updater) continues(c *crossing, h *Header) bool {
	if h.Kind == KindOpen && (len(u.p.tempFences) > 0 || !u.joins(h)) {
		return false
	}
	if !replacesMap(h) && len(h.Snapshots.All()) == 0 {
		return true
	}
	// A snapshot that has come and gone since the last update may have been collected.
	kept := map[Position]bool{}
	for _, s := range slices.Concat(c.manifest.Snapshots.All(), u.w.snapshots.All()) {
		kept[s.Position] = true
	}
	if replacesMap(h) && !kept[h.Snapshots.Base.Position] {
		return false
	}
	return !slices.ContainsFunc(h.Snapshots.All(), func(s Snapshot) bool { return !kept[s.Position] })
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

// removeTempFences frees their keys for the source's objects, and deletes the announcements.
func (m *Copier) removeTempFences(ctx context.Context, p *copyPlan) error {
	var keys []string
	for _, at := range p.tempFences {
		keys = append(keys, LogKey(p.ID, at))
	}
	for _, at := range p.announced() {
		keys = append(keys, announcedPrefix(p.ID)+at.Path())
	}
	p.tempFences = nil
	return deleteKeys(ctx, m.To, keys)
}
