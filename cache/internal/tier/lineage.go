package tier

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// lineage tells apart the histories of a volume. Epochs, LSNs and object names recur after a bucket
// is rolled back, but the random nonce of an epoch's writer does not, and it identifies everything
// in the log up to the end of that epoch. It is saved with the home map. Safe for concurrent use.
type lineage struct {
	mu      sync.RWMutex
	writers []home.EpochWriter // ascending; each covers the LSNs up to its successor's
}

// maxLineage keeps the list within a home map's checkpoint. When it is full the older half is
// dropped, and data from those epochs is fetched once more.
const maxLineage = 512

// learn records that the writer of the newest epoch has uploaded LSNs from first on, before they
// enter the home map. Its objects may be reported in any order.
func (l *lineage) learn(epoch uint64, writer volumelog.Identity, first uint64) {
	l.add(home.EpochWriter{Epoch: epoch, Nonce: xxh3.Hash(writer.Nonce[:]), First: first})
}

func (l *lineage) add(w home.EpochWriter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, last := range slices.Backward(l.writers) {
		if last.Epoch < w.Epoch && last.First < w.First {
			break
		}
		if last.Epoch == w.Epoch {
			w.First = min(w.First, last.First)
		}
		l.writers = l.writers[:len(l.writers)-1]
	}
	l.writers = append(l.writers, w)
	if len(l.writers) > maxLineage {
		l.writers = slices.Delete(l.writers, 0, maxLineage/2)
	}
}

// load sets the lineage to that of a saved home map.
func (l *lineage) load(m home.Meta) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writers = slices.Clone(m.Lineage)
	if len(l.writers) == 0 && m.LSN > 0 {
		// An older release saved the map. The time of its last write stands in for the nonce.
		nonce := xxh3.HashString(fmt.Sprint(m.Incarnation, m.Position, m.LSN, m.Time.UnixNano()))
		l.writers = []home.EpochWriter{{Epoch: m.Position.Epoch, Nonce: nonce}}
	}
}

func (l *lineage) save() []home.EpochWriter {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.writers)
}

// upTo returns the writers of the LSNs up to lsn.
func (l *lineage) upTo(lsn uint64) []home.EpochWriter {
	return slices.DeleteFunc(l.save(), func(w home.EpochWriter) bool { return w.First > lsn })
}

// epochOf returns the epoch in which an LSN of the home map was uploaded, or a later one if that is not known.
func (l *lineage) epochOf(lsn uint64) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.writers) == 0 {
		return 0
	}
	return l.writerLocked(lsn).Epoch
}

func (l *lineage) writerLocked(lsn uint64) *home.EpochWriter {
	i, _ := slices.BinarySearchFunc(l.writers[1:], lsn+1, func(w home.EpochWriter, lsn uint64) int { return cmp.Compare(w.First, lsn) })
	return &l.writers[i]
}

// version identifies the write that an extent of the home map comes from, wherever collection has
// moved it. It is 0, which the disk never stores, if no writer is known.
func (l *lineage) version(x *extent.Extent) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.writers) == 0 {
		return 0
	}
	var id [16]byte
	binary.LittleEndian.PutUint64(id[:], l.writerLocked(x.LSN).Nonce)
	binary.LittleEndian.PutUint64(id[8:], x.LSN)
	return xxh3.Hash(id[:])
}
