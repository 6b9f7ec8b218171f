package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/internal/buckets"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// modelBucket is one of the two buckets that all sites share.
type modelBucket struct {
	index     int
	name, url string
	shared    *SimBucket
	backup    SimBackup
	// handovers are those that a promotion here may complete: the last, or any after a rollback.
	handovers  []*modelHandover
	rolledBack bool
	rebuilt    bool // a rebuild may have deleted the record of a site that still runs
}

// RollBack returns the keys with a prefix to the backup, and returns those that have changed.
func (b *modelBucket) rollBack(prefix string) (changed []string) {
	synctest.Wait()
	now := b.shared.Backup()
	next := maps.Clone(now)
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(now)), maps.Keys(b.backup)) {
		was, existed := b.backup[key]
		if is, exists := now[key]; !strings.HasPrefix(key, prefix) || exists == existed && slices.Equal(is, was) {
			continue
		}
		if changed, next[key] = append(changed, key), was; !existed {
			delete(next, key)
		}
	}
	b.shared.RollBack(next)
	b.rolledBack = true
	return changed
}

// describe lists the objects, with the writers of log objects and manifests.
func (b *modelBucket) describe(ctx context.Context) string {
	var lines []string
	for key, body := range b.shared.Backup() {
		info, _ := b.shared.Raw().Head(ctx, key)
		line := key + info.Modified.Format(" 04:05.000")
		if h, err := volumelog.DecodeHeader(body); err == nil {
			line += fmt.Sprintf(" %v, LSN %d, generation %d, by %v", h.Kind, h.LastLSN, h.Generation, h.Writer)
		} else if m, err := volumelog.DecodeManifest(body); err == nil {
			line += fmt.Sprintf(" LSN %d, generation %d, by %v", m.LSN, m.Generation, m.Writer)
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// trialBucket keeps what a restore writes, so that it fences nobody.
type trialBucket struct {
	*objectstore.Mem
	below objectstore.Bucket
}

func (b trialBucket) holder(ctx context.Context, key string) objectstore.Bucket {
	if _, err := b.below.Head(ctx, key); err == nil {
		return b.below
	}
	return b.Mem
}

func (b trialBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return b.holder(ctx, key).PutIfAbsent(ctx, key, body)
}

func (b trialBucket) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return b.holder(ctx, key).Head(ctx, key)
}

func (b trialBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	return b.holder(ctx, key).Get(ctx, key, limit)
}

func (b trialBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	return b.holder(ctx, key).GetRange(ctx, key, off, into)
}

func (b trialBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	old, errBelow := b.below.List(ctx, prefix, after, limit)
	added, err := b.Mem.List(ctx, prefix, after, limit)
	all := append(old, added...)
	slices.SortFunc(all, func(x, y objectstore.Info) int { return strings.Compare(x.Key, y.Key) })
	return all[:min(len(all), limit)], errors.Join(errBelow, err)
}

// trialMap is the place of each block of a modelImage.
type trialMap [len(modelImage{})]*volumelog.Location

func (m *trialMap) add(e volumelog.Entry) error {
	for off := e.Offset; off < min(e.Offset+e.Length, uint64(len(m))*ModelBlock); off += ModelBlock {
		if m[off/ModelBlock] = nil; e.Kind == volumelog.ExtentData {
			m[off/ModelBlock] = new(e.Location.Add(off - e.Offset))
		}
	}
	return nil
}

func (m *trialMap) apply(h *volumelog.Header) (err error) {
	for _, e := range h.Extents {
		err = m.add(volumelog.Entry{Kind: e.Kind, Offset: e.Offset, Length: e.Length, Location: h.Location(e)})
	}
	return err
}

// trialRestore is what a bucket alone yields of a volume.
type trialRestore struct {
	err       error
	content   modelImage
	snapshots map[string]modelImage // those that are readable

	firstObject string // key of the volume's own object that holds its first block
}

func (r trialRestore) String() string {
	if r.err != nil {
		return "an error: " + r.err.Error()
	}
	return fmt.Sprint(r.content)
}

// tryRestore reads a volume without a gateway or cache. It takes no simulated time.
func (s *simulation) tryRestore(v *modelVolume, from *modelBucket) (r trialRestore) {
	synctest.Wait()
	ctx, id, b := s.t.Context(), uuid.MustParse(v.id), trialBucket{objectstore.NewMem(), from.shared.Raw()}
	if _, r.err = buckets.CheckRecords(ctx, b, id, volumelog.ErrDiskUnreadable); r.err != nil {
		return r
	}
	var blocks trialMap
	keys := volumelog.NewKeys(id, volumelog.NewKeyRing(s.masterKeys...), false)
	replay := volumelog.Replay{Keys: keys, Entry: blocks.add, Apply: blocks.apply, Reset: func(*volumelog.Manifest) error {
		blocks = trialMap{}
		return nil
	}}
	_, state, err := volumelog.RestoreWith(ctx, b, id, volumelog.NewIdentity(id), replay, volumelog.RestoreOptions{CheckData: true, AllowLoss: s.lostPin(v, from)})
	if err != nil {
		return trialRestore{err: err}
	}
	read := func() (image modelImage, err error) {
		for i, at := range blocks {
			if at != nil && err == nil {
				image[i], err = s.readStamp(b, keys, state.Snapshots.Resolve(id, at.Epoch), *at)
			}
		}
		return image, err
	}
	r.content, r.err = read()
	if at := blocks[0]; at != nil && state.Snapshots.Resolve(id, at.Epoch) == id {
		r.firstObject = volumelog.LogKey(id, at.Position())
	}
	r.snapshots = map[string]modelImage{}
	for _, snapshot := range state.Snapshots.Visible() {
		if snapshot.Deleted || snapshot.Schedule != "" {
			continue
		}
		blocks = trialMap{}
		if m, err := volumelog.ReadSnapshot(ctx, b, id, snapshot, keys); err == nil && volumelog.ReadCheckpoint(ctx, b, m, blocks.add) == nil {
			if image, err := read(); err == nil {
				r.snapshots[snapshot.Name] = image
			}
		}
	}
	return r
}

func (s *simulation) readStamp(b objectstore.Bucket, keys *volumelog.Keys, id uuid.UUID, at volumelog.Location) (uint32, error) {
	frame, off := at.Frame()
	f, err := volumelog.Reader{Keys: keys}.FetchData(s.t.Context(), b, id, at, frame, 1, s.frame[:])
	if err != nil {
		return 0, err
	}
	payloads, err := f.Decode()
	if err != nil {
		return 0, err
	} else if !f.Has(at, ModelBlock) {
		return 0, fmt.Errorf("object %s was thinned, and lacks a live block", at.Position())
	}
	return stampOf(payloads[0][off:]), nil
}

// revivedIn reports whether the volume or an ancestor was restored in b, and purged in the other bucket.
func (v *modelVolume) revivedIn(b *modelBucket) bool {
	purgedElsewhere := func(c *modelCopy) bool { return c.bucket != b && (c.purging || c.expired(time.Now())) }
	revived := v.in(b).owner != nil && slices.ContainsFunc(v.copies, purgedElsewhere)
	return revived || v.parent != nil && v.parent.revivedIn(b)
}

// lostPin reports whether a purged clone was restored in a mirror while the release of its pin was on
// the way there. Format level 4 has no record that could keep the pin. The clone and its own clones
// must still restore whole, but need --allow-loss.
func (s *simulation) lostPin(v *modelVolume, b *modelBucket) bool {
	if s.firstLevel != 4 || !v.revivedIn(b) {
		return false
	}
	ancestors, _ := (&volumelog.Pair{To: b.shared.Raw()}).Unpinned(s.t.Context(), uuid.MustParse(v.id))
	return len(ancestors) > 0
}

// exposeClones records that the new owner of v may delete the data of the clones that lost their pins.
func (s *simulation) exposeClones(v *modelVolume, b *modelBucket) {
	family, exposed := []*modelVolume{v}, []*modelVolume{}
	for _, x := range s.volumes { // parents come first
		if !slices.Contains(family, x.parent) {
			continue
		}
		if family = append(family, x); slices.Contains(exposed, x.parent) || s.lostPin(x, b) {
			exposed = append(exposed, x)
			x.damage(b)
			s.counts["clones that lost their pins at format level 4"]++
		}
	}
}

// hasAcceptedLoss reports whether an operator's acceptance of a loss has reached a bucket. A mirror
// then follows its source past the missing object, and a restore needs --allow-loss.
func (s *simulation) hasAcceptedLoss(v *modelVolume, b *modelBucket) bool {
	accepted, _ := volumelog.ListUnreadable(s.t.Context(), b.shared.Raw(), uuid.MustParse(v.id))
	return v.lossAccepted && slices.Contains(slices.Collect(maps.Values(accepted)), true)
}
