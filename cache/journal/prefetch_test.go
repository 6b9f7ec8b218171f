package journal

import (
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

// hintedFile records the blocks that are prefetched, and counts the reads of others.
type hintedFile struct {
	vfs.File
	log   *hintLog
	asked map[int64]bool
}

type hintLog struct {
	mu                                sync.Mutex
	requests, pending, most, unhinted int
	ended                             sync.WaitGroup
}

func (f hintedFile) Prefetch(off, n int64) bool {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	f.log.requests++
	f.log.pending++
	f.log.most = max(f.log.most, f.log.pending)
	for ; n > 0; n -= BlockSize {
		f.asked[off+n-BlockSize] = true
	}
	return true
}

func (f hintedFile) ReadAt(p []byte, off int64) (int, error) {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	if f.log.pending = max(f.log.pending-1, 0); !f.asked[off] {
		f.log.unhinted++
	}
	n, err := f.File.ReadAt(p, off)
	if le.Uint64(p) != batchMagic {
		f.log.ended.Done()
	}
	return n, err
}

func TestPrefetchFollowsManySegmentsAtOnce(t *testing.T) {
	const segments, batches = 40, 20
	for payload, requests := range map[uint32]int{1: 6, 8: batches + 1} {
		disk, log := vfs.NewMem(), new(hintLog)
		j := &Journal{byGen: map[uint64]*segment{}}
		for g := uint64(1); g <= segments; g++ {
			header := make([]byte, (1+payload)*BlockSize)
			le.PutUint64(header, batchMagic)
			le.PutUint32(header[12:], 1)
			le.PutUint64(header[32:], g)
			le.PutUint32(header[72:], payload)
			f, err := disk.OpenFile(j.slotPath(int(g)), os.O_RDWR|os.O_CREATE, 0o600)
			if err == nil {
				_, err = f.WriteAt(append(slices.Repeat(header, batches), zeroBlock...), BlockSize)
			}
			if err != nil {
				t.Fatal(err)
			}
			j.byGen[g] = &segment{file: hintedFile{f, log, map[int64]bool{}}, blocks: 256}
		}
		log.ended.Add(segments)
		stop := (&recovery{j: j}).prefetchHeaders(1, segments+1)
		log.ended.Wait()
		stop()
		if log.requests != segments*requests || log.most != prefetchSegments || log.unhinted != 0 {
			t.Errorf("batches of %d blocks: %d requests, %d at a time; %d reads had none", payload, log.requests, log.most, log.unhinted)
		}
	}
}
