package readcache

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

// Whatever the index file says, the disk returns no wrong data and stays usable.
func FuzzIndexFile(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{8: 1, 24: 1}) // two lines swapped
	f.Add([]byte{8: 1})        // one line twice
	f.Add([]byte{0: 1, 12: 0xff, 14: 0xff, 28: 3, 300: 1})
	f.Fuzz(func(t *testing.T, flips []byte) {
		mem := vfs.NewMem()
		v := openDisk(t, mem, 8)
		writeLines(v, 0, 8, Written)
		v.d.c.Close()
		index, err := vfs.ReadFile(mem, diskPath+".index", pageBytes)
		if err != nil {
			t.Fatal(err)
		}
		for i, b := range flips {
			index[i%len(index)] ^= b
		}
		le.PutUint64(index[sumOffset:], indexSum(index, 1))
		if err := vfs.WriteFile(mem, diskPath+".index", index, 0o600); err != nil {
			t.Fatal(err)
		}
		v = openDisk(t, mem, 8)
		for line := range uint64(16) {
			found(t, v, line*LineSectors, 8, 1)
			writeLines(v, line, 1, Written)
			wantLines(t, v, line, 1, 1)
		}
	})
}

// BenchmarkOpen2TB opens a full 2 TB cache. Its data file is sparse.
func BenchmarkOpen2TB(b *testing.B) {
	const size = 2e12
	path := filepath.Join(b.TempDir(), "lines")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		b.Fatal(err)
	}
	if err := os.Truncate(path, size); err != nil {
		b.Fatal(err)
	}
	d := open(b, Options{}).OpenDisk(vfs.OS(), path, size)
	v := d.Volume(vol)
	d.mu.Lock()
	for s := uint32(1); s <= d.index.slots; s++ {
		d.index.assign(s, v.number, s, listProbation)
		d.index.setBlocks(s, 0xffff)
	}
	d.mu.Unlock()
	d.c.Close()
	for b.Loop() {
		d := open(b, Options{}).OpenDisk(vfs.OS(), path, size)
		if u := d.Usage(); u.Used != slotsIn(size)*lineBytes {
			b.Fatalf("%+v", u)
		}
		d.c.Close()
	}
	b.ReportMetric(float64(IndexBytes(size))/float64(slotsIn(size)), "B/line")
}
