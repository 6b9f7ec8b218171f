// Package writecache tracks which initiators know that a volume's write cache is enabled.
//
// Linux reads the WCE bit when it attaches or rescans a disk, and sends no flushes while it
// believes the bit to be clear. After a write cache is enabled, an initiator's writes therefore go
// to the flush level until it has read the caching mode page again. The catalogue lists the
// initiators that have, so the rule holds across reconnects, restarts and failovers.
package writecache

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
)

// maxInformed bounds the list of one volume. A port that is dropped from it writes through.
const maxInformed = 256

// Tracker implements scsi.CacheTracker for one volume.
type Tracker struct {
	store  catalog.Store
	volume uuid.UUID

	reloading sync.Mutex // keeps an older notice from replacing a newer one
	notice    atomic.Pointer[catalog.CacheNotice]
}

// New returns the Tracker of a volume.
func New(store catalog.Store, entry *catalog.Volume) *Tracker {
	t := &Tracker{store: store, volume: entry.ID}
	t.notice.Store(entry.CacheNotice)
	return t
}

// Reconcile rereads the catalogue if entry, which may be nil, differs from what is in force. It
// must be called before the entry's policy is applied, and before the node serves a new epoch.
func (t *Tracker) Reconcile(entry *catalog.Volume) {
	t.reloading.Lock()
	defer t.reloading.Unlock()
	if entry == nil || entry.CacheNotice.Equal(t.notice.Load()) {
		return
	}
	state := t.store.State()
	if newest := state.VolumeByID(t.volume); newest != nil {
		t.notice.Store(newest.CacheNotice)
	}
}

// WriteThrough implements scsi.CacheTracker.
func (t *Tracker) WriteThrough(n scsi.Nexus) bool {
	notice := t.notice.Load()
	return notice != nil && !slices.Contains(notice.Informed, portOf(n))
}

// Told implements scsi.CacheTracker.
func (t *Tracker) Told(ctx context.Context, n scsi.Nexus, enabled bool) error {
	if t.notice.Load() == nil || t.WriteThrough(n) != enabled {
		return nil
	}
	scsi.WillWait(ctx)
	port := portOf(n)
	state, err := t.store.Update(func(s *catalog.State) error {
		entry := s.VolumeByID(t.volume)
		if entry == nil || entry.CacheNotice == nil {
			return scsi.ErrNotReady
		}
		informed := slices.Clone(entry.CacheNotice.Informed)
		informed = slices.DeleteFunc(informed, func(p catalog.InitiatorPort) bool { return p == port })
		if enabled {
			informed = append(informed, port)
		}
		entry.CacheNotice = &catalog.CacheNotice{Informed: informed[max(0, len(informed)-maxInformed):]}
		return nil
	})
	t.Reconcile(state.VolumeByID(t.volume))
	return err
}

func portOf(n scsi.Nexus) catalog.InitiatorPort {
	p := catalog.InitiatorPort{Initiator: n.InitiatorName, Target: n.TargetName}
	for _, b := range n.ISID {
		p.ISID = p.ISID<<8 | uint64(b)
	}
	return p
}
