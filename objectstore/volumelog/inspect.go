package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// VolumeInfo is what the bucket alone tells of a volume, without changing anything.
type VolumeInfo struct {
	ID uuid.UUID
	Attributes
	Epoch      uint64 // the newest that has an object
	Generation uint64
	LSN        uint64    // what a restore would reach now
	Written    uint64    // the newest epoch in which anything up to LSN was put; 0 if there is nothing
	Time       time.Time // of LSN
	Checkpoint Position  // newest readable checkpoint; zero if there is none
	Objects    int       // objects of the log, without those that are unreachable
	Bytes      int64     // of everything under the volume's prefix
	// Unreachable counts objects of the log that are not part of it: put behind a fence, or
	// behind a missing number (under way, or left by a writer that stopped).
	Unreachable int
	// Cut describes the objects that a restore would leave out because they follow a hole.
	Cut Cut
	// Settings are the newest that an owner recorded; nil if there are none.
	Settings *SettingsRecord
	// Damaged lists objects that are not what they should be, as far as they were read.
	Damaged []Damage
	// CorruptGarbage counts the corrupt objects that no restore or snapshot needs.
	CorruptGarbage int
	// Err says why the log could not be read to its end; the numbers are those of what precedes.
	Err error
	// Obstacles are those of a Report. List and a verification look for them; Scan and Find do not.
	Obstacles []error

	Format        int            // the highest object format read
	Snapshots     *SnapshotTable // nil if the volume never had one and is no clone
	Encrypted     bool
	MasterKey     string // ID of the master key that unwraps the data key
	Authenticated bool   // the key was available; otherwise only checksums were checked
}

// Exists tells whether the bucket holds any object of the volume.
func Exists(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (bool, error) {
	infos, err := steady(b).List(ctx, volumePrefix(id), "", 1)
	if err != nil {
		return false, about("list", volumePrefix(id), err)
	}
	return len(infos) > 0, nil
}

// List describes every volume of the bucket, in order of UUID. With verify every object is
// read whole and every checksum checked. A damaged volume is described, not an error; an error is the store's.
func List(ctx context.Context, b objectstore.Bucket, verify bool) ([]VolumeInfo, error) {
	return ListWith(ctx, b, verify, nil)
}

// ListWith is List that also authenticates the encrypted volumes whose master key is in ring.
func ListWith(ctx context.Context, b objectstore.Bucket, verify bool, ring *KeyRing) ([]VolumeInfo, error) {
	ids, err := listVolumes(ctx, b)
	if err != nil {
		return nil, err
	}
	var all []VolumeInfo
	verified := map[objectID]bool{}
	for _, id := range ids {
		info, err := Reader{Keys: NewKeys(id, ring, false)}.inspect(ctx, b, id, inspection{verify: verify, examine: true, verified: verified})
		if errors.Is(err, ErrNoVolume) {
			continue // purged
		}
		if err != nil {
			return nil, err
		}
		all = append(all, info)
	}
	return all, nil
}

// Find returns the volume that nameOrUUID names. ErrNoVolume if there is none,
// ErrAmbiguous if several have the name.
func Find(ctx context.Context, b objectstore.Bucket, nameOrUUID string) (VolumeInfo, error) {
	if id, err := uuid.Parse(nameOrUUID); err == nil {
		return Inspect(ctx, b, id, false)
	}
	all, err := Scan(ctx, b, nil)
	if err != nil {
		return VolumeInfo{}, err
	}
	var found []VolumeInfo
	var ids []string
	for _, v := range all {
		if v.Name == nameOrUUID {
			found = append(found, v)
			ids = append(ids, v.ID.String())
		}
	}
	switch len(found) {
	case 0:
		return VolumeInfo{}, fmt.Errorf("%w: %q among %d volumes", ErrNoVolume, nameOrUUID, len(all))
	case 1:
		return found[0], nil
	}
	return VolumeInfo{}, fmt.Errorf("%w: %q is %s", ErrAmbiguous, nameOrUUID, strings.Join(ids, ", "))
}

func listVolumes(ctx context.Context, b objectstore.Bucket) ([]uuid.UUID, error) {
	return listVolumesIn(ctx, b, keyRange{prefix: format.VolumesPrefix})
}

// keyRange is the keys with a prefix that lie between two bounds. An empty bound is open.
type keyRange struct{ prefix, after, before string }

// behindVolume sorts after all keys of a volume, because '0' follows '/'.
func behindVolume(id uuid.UUID) string { return format.VolumesPrefix + id.String() + "0" }

func listVolumesIn(ctx context.Context, b objectstore.Bucket, r keyRange) ([]uuid.UUID, error) {
	const idLen = 36
	var ids []uuid.UUID
	b = steady(b)
	after := r.after
	for {
		infos, err := b.List(ctx, r.prefix, after, 1)
		if err != nil {
			return nil, about("list", format.VolumesPrefix, err)
		}
		if len(infos) == 0 || r.before != "" && infos[0].Key >= r.before {
			return ids, nil
		}
		after = infos[0].Key
		rest := strings.TrimPrefix(after, format.VolumesPrefix)
		if len(rest) <= idLen || rest[idLen] != '/' {
			continue
		}
		id, err := uuid.Parse(rest[:idLen])
		if err != nil || id.String() != rest[:idLen] {
			continue
		}
		ids, after = append(ids, id), behindVolume(id)
	}
}

// Inspect describes one volume, ErrNoVolume if the bucket holds nothing of it. See List.
func Inspect(ctx context.Context, b objectstore.Bucket, id uuid.UUID, verify bool) (VolumeInfo, error) {
	return Reader{}.Inspect(ctx, b, id, verify)
}

// Inspect is like the function Inspect, and authenticates an encrypted volume if it has the key.
func (r Reader) Inspect(ctx context.Context, b objectstore.Bucket, id uuid.UUID, verify bool) (VolumeInfo, error) {
	return r.inspect(ctx, b, id, inspection{verify: verify, examine: verify, verified: map[objectID]bool{}})
}

type inspection struct {
	verify   bool              // read every object
	examine  bool              // look for obstacles to a restore
	verified map[objectID]bool // see walker
}

func (r Reader) inspect(ctx context.Context, b objectstore.Bucket, id uuid.UUID, how inspection) (v VolumeInfo, err error) {
	err = certainOf(func() error {
		v, err = r.inspectOnce(ctx, b, id, how)
		return err
	}, errOvertaken)
	return v, err
}

func (r Reader) inspectOnce(ctx context.Context, b objectstore.Bucket, id uuid.UUID, how inspection) (VolumeInfo, error) {
	v := VolumeInfo{ID: id}
	x := newExamination(b, id, Need{Depth: DepthTail})
	w, b := &x.walker, x.b
	if how.verify {
		w.skipEntries, w.checker, w.verified = false, layers.NewMemoryChecker(b), how.verified
	}
	fences := make(map[uint64]uint64)
	w.onFence = func(p Position) { fences[p.Epoch] = p.Seq }
	err := w.checkTombstone(ctx)
	if err == nil {
		w.replay.Keys, err = v.inspectKeys(ctx, b, r.Keys)
	}
	if err == nil {
		err = x.readLog(ctx)
	}
	if err != nil {
		if !errors.Is(err, objectstore.ErrCorrupt) && !errors.Is(err, ErrVersion) && !errors.Is(err, ErrUnsupported) {
			return v, err
		}
		v.Err = err
		if err := w.cutHere(ctx); err != nil {
			return v, err
		}
	}
	v.Attributes, v.Generation, v.LSN, v.Written, v.Time = w.attributes, w.generation, w.lsn, w.written, w.time
	missing, err := w.audit(ctx, &x.inventory)
	if err == nil {
		err = w.checkMissing(ctx, missing)
	}
	if err != nil {
		return v, err
	}
	v.Damaged, v.Cut = slices.Concat(v.Damaged, w.damaged, missing), w.cut
	v.Format, v.Snapshots = max(w.format, Format2), w.snapshots
	if w.encrypted && !v.Encrypted {
		v.Encrypted, v.Damaged = true, append(v.Damaged, Damage{keyRecordPrefix(id), lostKeyRecord(id, "is missing")})
	}
	if v.Settings, err = newestSettings(ctx, b, id, ""); unreadable(err) || errors.Is(err, ErrVersion) {
		v.Damaged = append(v.Damaged, Damage{settingsPrefix(id), err})
	} else if err != nil {
		return v, err
	}
	if w.loaded != nil {
		v.Checkpoint = w.loaded.Position
	}
	if v.Epoch, err = w.highestEpoch(ctx); err != nil {
		return v, err
	}
	if v.Epoch == 0 && v.Settings != nil { // they follow the opening of an epoch
		v.Damaged = append(v.Damaged, Damage{logPrefix(id), corruptf("the log is missing")})
	}
	if v.Err == nil && w.pos.Epoch > v.Epoch+1 { // the log ends with a range fence
		v.Epoch = w.pos.Epoch - 1
	}
	if v.Err != nil { // the walk may have stopped short of a tombstone, or of the volume's name
		if h, err := w.lastOwner(ctx, v.Epoch); errors.Is(err, ErrPurged) {
			return v, err
		} else if h != nil && v.Name == "" {
			v.Attributes = h.Attributes
		}
	}
	if s := v.Settings; s != nil && s.Name != "" && s.Epoch >= v.Written {
		v.Name = s.Name
	}
	if err := v.count(ctx, w, fences, how.verify); err != nil || !how.examine {
		return v, err
	}
	err = x.findObstacles(ctx, x.passLostFences(ctx, v.Err))
	if v.Obstacles = x.Obstacles; errors.Is(err, ErrVersion) || errors.Is(err, ErrUnsupported) {
		v.Obstacles, err = append(v.Obstacles, err), nil
	}
	return v, err
}

// count lists all objects of the volume and, with verify, reads those of the log.
func (v *VolumeInfo) count(ctx context.Context, w *walker, fences map[uint64]uint64, verify bool) error {
	b, keys, logs := w.b, w.replay.Keys, logPrefix(v.ID)
	any := false
	var next Position // of the log, as far as keys tell
	err := eachVolumePage(ctx, b, v.ID, func(infos []objectstore.Info) error {
		for _, info := range infos {
			any = true
			v.Bytes += info.Size
			if isThin(v.ID, info.Key) {
				if err := v.countThinned(ctx, w, info.Key, verify); err != nil {
					return err
				}
				continue
			}
			p, ok := parsePosition(strings.TrimPrefix(info.Key, logs))
			if !ok || !strings.HasPrefix(info.Key, logs) {
				continue
			}
			if p.Epoch != next.Epoch {
				next = Position{Epoch: p.Epoch}
			}
			fence, fenced := fences[p.Epoch]
			if p != next && !v.Checkpoint.IsZero() && !v.Checkpoint.Before(p) {
				next = p // collected before it
			}
			if p != next || (fenced && p.Seq > fence) {
				v.Unreachable++
				continue
			}
			next.Seq++
			v.Objects++
			if !verify {
				continue
			}
			kind, err := Reader{Keys: keys}.verifyObject(ctx, b, v.ID, p)
			if err != nil {
				if !errors.Is(err, objectstore.ErrCorrupt) && !errors.Is(err, ErrVersion) && !errors.Is(err, ErrUnsupported) {
					return err
				}
				if errors.Is(err, objectstore.ErrCorrupt) && precedes(v.ID, info.Key, v.Checkpoint) && !w.referenced[p] {
					v.CorruptGarbage++
				} else {
					v.Damaged = append(v.Damaged, Damage{info.Key, err})
				}
			}
			if kind == KindFence && !p.Before(v.Checkpoint) {
				fences[p.Epoch] = p.Seq
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if !any {
		return fmt.Errorf("%w: %v", ErrNoVolume, v.ID)
	}
	return nil
}

func (v *VolumeInfo) countThinned(ctx context.Context, w *walker, key string, verify bool) error {
	if v.Objects++; !verify {
		return nil
	}
	t := newThinObject(v.ID, key)
	switch _, err := t.read(ctx, w.b, w.replay.Keys); {
	case errors.Is(err, objectstore.ErrCorrupt) && w.referenced[t.original]:
		v.Damaged = append(v.Damaged, Damage{key, err})
	case errors.Is(err, objectstore.ErrCorrupt):
		v.CorruptGarbage++
	case !errors.Is(err, objectstore.ErrNotFound): // collected since the listing
		return err
	}
	return nil
}

// inspectKeys describes the volume's key record, and returns the keys if they can be used.
func (v *VolumeInfo) inspectKeys(ctx context.Context, b objectstore.Bucket, keys *Keys) (*Keys, error) {
	r, _, err := newestKeyRecord(ctx, b, v.ID)
	if errors.Is(err, ErrKeyMissing) {
		v.Encrypted, v.Damaged = true, []Damage{{keyRecordPrefix(v.ID), err}}
		return nil, nil
	} else if r == nil {
		return nil, err
	}
	v.Encrypted, v.MasterKey = true, r.MasterKey
	if keys != nil && slices.Contains(keys.ring.IDs(), r.MasterKey) {
		if err := keys.adopt(r); err != nil {
			v.Damaged = []Damage{{keyRecordPrefix(v.ID), err}}
		}
	}
	if v.Authenticated = keys.Loaded(); !v.Authenticated {
		return nil, nil
	}
	return keys, nil
}
