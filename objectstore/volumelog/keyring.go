package volumelog

import (
	"encoding/hex"
	"slices"
	"sync/atomic"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// MasterKey wraps the data keys of volumes. It must be random.
type MasterKey [format.KeyBytes]byte

// ID returns the key's fingerprint, which is not secret.
func (k MasterKey) ID() string {
	return hex.EncodeToString(format.Derive(k[:], nil, "master key id")[:8])
}

// String returns the ID, which keeps the key out of logs.
func (k MasterKey) String() string { return k.ID() }

// KeyRing holds master keys. The first one wraps data keys, and all of them unwrap. A nil KeyRing
// reads as empty. Safe for concurrent use.
type KeyRing struct {
	keys atomic.Pointer[[]MasterKey]
}

// NewKeyRing returns a ring of the given keys.
func NewKeyRing(keys ...MasterKey) *KeyRing {
	r := new(KeyRing)
	r.Set(keys...)
	return r
}

// Set replaces the keys. Data keys that are already unwrapped stay usable.
func (r *KeyRing) Set(keys ...MasterKey) {
	keys = slices.Clone(keys)
	r.keys.Store(&keys)
}

func (r *KeyRing) all() []MasterKey {
	if r == nil || r.keys.Load() == nil {
		return nil
	}
	return *r.keys.Load()
}

func (r *KeyRing) find(id string) (MasterKey, bool) {
	for _, k := range r.all() {
		if k.ID() == id {
			return k, true
		}
	}
	return MasterKey{}, false
}

// Current returns the ID of the key that wraps, or "" if the ring is empty.
func (r *KeyRing) Current() string {
	if all := r.all(); len(all) > 0 {
		return all[0].ID()
	}
	return ""
}

// IDs returns the IDs of all keys, in order.
func (r *KeyRing) IDs() (ids []string) {
	for _, k := range r.all() {
		ids = append(ids, k.ID())
	}
	return ids
}
