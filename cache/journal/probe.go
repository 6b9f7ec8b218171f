package journal

import (
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

// probeStride is a prime number of blocks that is larger than a drive's read-ahead.
const probeStride = 1021

// ProbeRead returns how long the device takes to read one block around the page cache. Each call reads
// another place, so the drive's own cache cannot answer. Calls must not overlap.
func (j *Journal) ProbeRead() (time.Duration, error) {
	j.mu.Lock()
	if j.closed {
		j.mu.Unlock()
		return 0, ErrClosed
	}
	j.probes++
	s := j.slots[j.probes%uint64(len(j.slots))]
	file, block := s.out, uint32(j.probes*probeStride%uint64(s.blocks))
	j.mu.Unlock()
	p := vfs.AlignedBytes(BlockSize)
	began := time.Now()
	err := readFull(file, p, block) // it fails if the slot has got another file meanwhile
	return time.Since(began), err
}
