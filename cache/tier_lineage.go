package cache

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// lineage tells apart the histories of a volume. Epochs, LSNs and object names recur after a bucket
// is rolled back, but the random nonce of an epoch's writer does not, and it identifies everything
// in the log up to the end of that epoch. It is saved with the home map. Safe for concurrent use.
type lineage struct {
	mu      sync.RWMutex
	writers []epochWriter // ascending; each covers the epochs after its predecessor's up to its own
}

type epochWriter struct {
	Epoch uint64 `json:"e"`
	Nonce uint64 `json:"n"`
}

// maxLineage keeps the list within a home map's checkpoint. When it is full the older half is
// dropped, and data from those epochs is fetched once more.
const maxLineage = 1024

func (l *lineage) searchLocked(epoch uint64) int {
	i, _ := slices.BinarySearchFunc(l.writers, epoch, func(w epochWriter, e uint64) int { return cmp.Compare(w.Epoch, e) })
	return i
}

// learn records the writer of the newest epoch, before its extents enter the home map.
func (l *lineage) learn(epoch uint64, writer volumelog.Identity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writers = append(l.writers[:l.searchLocked(epoch)], epochWriter{epoch, xxh3.Hash(writer.Nonce[:])})
	if len(l.writers) > maxLineage {
		l.writers = slices.Delete(l.writers, 0, maxLineage/2)
	}
}

// load sets the lineage to that of a saved home map.
func (l *lineage) load(m homeMeta) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writers = slices.Clone(m.Lineage)
	if len(l.writers) == 0 && m.LSN > 0 {
		// An older release saved the map. The time of its last write stands in for the nonce.
		nonce := xxh3.HashString(fmt.Sprint(m.Incarnation, m.Position, m.LSN, m.Time.UnixNano()))
		l.writers = []epochWriter{{m.Position.Epoch, nonce}}
	}
}

func (l *lineage) save() []epochWriter {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.writers)
}

// version identifies the write that an extent of the home map comes from. It is 0, which the disk
// never stores, if the writer is unknown.
func (l *lineage) version(x *extent.Extent) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	i := l.searchLocked(uint64(x.Loc.Epoch))
	if i == len(l.writers) {
		return 0
	}
	var id [20]byte
	binary.LittleEndian.PutUint64(id[:], l.writers[i].Nonce)
	binary.LittleEndian.PutUint64(id[8:], x.LSN)
	binary.LittleEndian.PutUint32(id[16:], x.Loc.Epoch)
	return xxh3.Hash(id[:])
}

// resetTier forgets the cached data of a volume whose home map is about to be rebuilt, from the
// checkpoint m if there is one.
func (v *Volume) resetTier(m *volumelog.Manifest) {
	v.tier.lineage.load(homeMeta{})
	if m != nil {
		v.tier.lineage.learn(m.Position.Epoch, m.Writer)
	}
	v.tier.disk.Drop()
	v.e.reads.DropVolume(v.id)
	v.refill()
}
