package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/isergate/isergate/objectstore"
)

// ErrKeyNotStored means that a key record is unusable, and that replacing it failed.
var ErrKeyNotStored = errors.New("the wrapped data key is lost and cannot be stored again; do not restart this node")

// keyEpochShift splits the revision of a key record into an epoch and a counter.
const keyEpochShift = 32

// keyRevisions numbers the key records that one node stores for a volume.
type keyRevisions struct {
	turn  chan struct{} // held across requests, from listing the records to the last change; guards the rest
	epoch uint64        // the last one claimed
	next  uint64        // lower revisions may be in flight, from this node or a former owner
}

// keyRecords is one listing of a volume's key records.
type keyRecords struct {
	newest    *keyRecord // nil if there is none, or it is unreadable
	revisions []uint64   // ascending
	usable    bool       // newest unwraps to the loaded keys
}

func (s keyRecords) highest() uint64 { return slices.Max(append(slices.Clip(s.revisions), 0)) }

// settled reports whether no late put can replace the newest record.
func (k *Keys) settled(s keyRecords) bool { return s.usable && s.newest.Revision+1 >= k.written.next }

// wrappedIn reports whether r unwraps to the loaded keys. It compares only the volume's own, because the
// set is fixed when that key is generated.
func (k *Keys) wrappedIn(r *keyRecord) bool {
	set, err := r.unwrap(k.ring)
	return err == nil && r.Volume == k.id && slices.Equal(set[k.id].Secret, k.loaded()[k.id].Secret)
}

// update calls change with the current records, and again if its revision was taken meanwhile.
func (k *Keys) update(ctx context.Context, b objectstore.Bucket, change func(keyRecords) error) error {
	select {
	case k.written.turn <- struct{}{}:
		defer func() { <-k.written.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		r, revisions, err := newestKeyRecord(ctx, b, k.id)
		if err != nil && !errors.Is(err, ErrKeyMissing) {
			return err
		}
		s := keyRecords{newest: r, revisions: revisions, usable: r != nil && k.wrappedIn(r)}
		if err := change(s); !errors.Is(err, errTaken) {
			return err
		}
	}
}

// supersede stores the loaded keys above all listed records, wrapped with the given master key.
func (k *Keys) supersede(ctx context.Context, b objectstore.Bucket, s keyRecords, masterID string) error {
	master, ok := k.ring.find(masterID)
	if !ok {
		return fmt.Errorf("%w: volume %v is encrypted, and its master key is not configured", ErrKeyMissing, k.id)
	}
	revision := max(s.highest()+1, k.written.next)
	if revision <= s.highest() {
		return fmt.Errorf("%w: no revision is left above %s; delete that object", ErrKeyMissing, keyRecordKey(k.id, s.highest()))
	}
	k.written.next = revision + 1
	if err := wrapKeys(k.id, revision, k.loaded(), master).put(ctx, b); err != nil {
		return err
	}
	k.master.Store(&masterID)
	k.unwrappedBy.Store(&masterID)
	return nil
}

// masterFor chooses the master key for a record that is not a rotation: the one in use, which the
// other nodes have too. It reports false if the record is probably good, and this node's key ring
// is wrong. Replacing the record would then move the volume to a key that nobody chose.
func (k *Keys) masterFor(s keyRecords) (id string, ok bool) {
	ring, last := k.ring.IDs(), *k.unwrappedBy.Load()
	switch {
	case s.usable:
		return s.newest.MasterKey, true
	case slices.Contains(ring, last):
		return last, true
	case s.newest != nil && !slices.Contains(ring, s.newest.MasterKey):
		return s.newest.MasterKey, false
	}
	return k.ring.Current(), true
}

// claim stores the first record of a new owner, above any that a former owner may have in flight.
// It deletes nothing, so that a concurrent copy of the bucket cannot miss the key.
func (k *Keys) claim(ctx context.Context, b objectstore.Bucket, t Term) error {
	return k.update(ctx, b, func(s keyRecords) error {
		// An epoch that is not lower is a successor's, or the bucket is a copy that lacks its log.
		listed := s.highest() >> keyEpochShift
		if listed >= t.Epoch {
			if err := t.check(ctx, b, k.id); err != nil {
				return err
			}
		}
		if w := &k.written; w.epoch != t.Epoch {
			w.epoch, w.next = t.Epoch, max(t.Epoch, listed+1)<<keyEpochShift
		}
		if master, ok := k.masterFor(s); ok {
			return k.supersede(ctx, b, s, master)
		}
		return nil
	})
}

// Repair replaces a key record that is missing or corrupt, or that this node cannot unwrap, and
// reports whether it did. It makes no request unless the keys are loaded. The error Is ErrFenced
// at a former owner, and ErrKeyNotStored if the record is bad and remains so.
func (k *Keys) Repair(ctx context.Context, b objectstore.Bucket, t Term) (replaced bool, err error) {
	if !k.Loaded() {
		return false, nil
	}
	b = steady(b)
	err = k.update(ctx, b, func(s keyRecords) error {
		master, ok := k.masterFor(s)
		if s.usable || !ok {
			k.master.Store(&master)
			return nil
		}
		err := t.check(ctx, b, k.id)
		if err == nil {
			err = k.supersede(ctx, b, s, master)
		}
		if replaced = err == nil; replaced || errors.Is(err, ErrFenced) {
			return err
		}
		return fmt.Errorf("%w: %w", ErrKeyNotStored, err)
	})
	return replaced, err
}

// Rotate wraps the data keys with the ring's current master key, reads them back, and then deletes
// the older records. If the keys are loaded, it also replaces a lost record. It is idempotent. The
// error Is ErrFenced if the volume has a newer owner, whose record then stays in force.
func (k *Keys) Rotate(ctx context.Context, b objectstore.Bucket, t Term) error {
	if err := k.Load(ctx, b); err != nil || !k.Loaded() {
		return err
	}
	b = steady(b)
	return k.update(ctx, b, func(s keyRecords) error { return k.rewrap(ctx, b, t, s, k.ring.Current()) })
}

func (k *Keys) rewrap(ctx context.Context, b objectstore.Bucket, t Term, s keyRecords, master string) error {
	if err := t.check(ctx, b, k.id); err != nil {
		return err
	}
	r := s.newest
	if !k.settled(s) || r.MasterKey != master {
		err := k.supersede(ctx, b, s, master)
		if err == nil {
			r, _, err = newestKeyRecord(ctx, b, k.id)
		}
		if err := cmp.Or(err, t.check(ctx, b, k.id)); err != nil {
			return err
		}
		if stored := k.written.next - 1; r == nil || r.Revision < stored {
			return fmt.Errorf("%w: %s is not listed yet", objectstore.ErrUnknown, keyRecordKey(k.id, stored))
		}
	}
	if err := k.adopt(r); err != nil {
		return err
	}
	if r.MasterKey != master {
		return fmt.Errorf("volumelog: a concurrent rotation wrapped the key of volume %v with master key %q; retry", k.id, r.MasterKey)
	}
	var older []string
	for _, revision := range s.revisions {
		if revision < r.Revision {
			older = append(older, keyRecordKey(k.id, revision))
		}
	}
	return deleteKeys(ctx, b, older)
}

// SyncCopy stores the loaded keys in a copy of the bucket that lacks the owner's latest record. The
// error Is ErrBadCopy if the copy's log was written with another key, whose record must survive.
func (k *Keys) SyncCopy(ctx context.Context, b objectstore.Bucket, t Term) error {
	if !k.Loaded() {
		return nil
	}
	b = steady(b)
	return k.update(ctx, b, func(s keyRecords) error {
		if !s.usable {
			if err := k.fitsLog(ctx, b); err != nil {
				return err
			}
		}
		master := k.MasterKey()
		if _, ok := k.ring.find(master); !ok {
			master = k.ring.Current()
		} else if k.settled(s) && s.newest.MasterKey == master {
			return nil
		}
		return k.rewrap(ctx, b, t, s, master)
	})
}

// fitsLog returns ErrBadCopy if the first object in b is intact, and was not written with the loaded keys.
func (k *Keys) fitsLog(ctx context.Context, b objectstore.Bucket) error {
	first, err := nextOpen(ctx, b, k.id, 0)
	if unreadable(err) || first == nil && err == nil {
		return nil
	} else if err != nil {
		return err
	}
	if k.authenticateHeader(ctx, b, first) != nil {
		return badCopyf("it was written with another data key")
	}
	return nil
}

// Rewrap is Rotate for a caller that knows that the volume has no newer owner.
func (k *Keys) Rewrap(ctx context.Context, b objectstore.Bucket) error {
	return k.Rotate(ctx, b, Term{})
}

// UpdateCopy is SyncCopy for a caller that knows that the volume has no newer owner.
func (k *Keys) UpdateCopy(ctx context.Context, b objectstore.Bucket) error {
	return k.SyncCopy(ctx, b, Term{})
}
