package readcache

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

const diskPath = "/cache/lines"

// openDisk returns a volume on a disk with the given number of slots.
func openDisk(t testing.TB, fs vfs.FS, slots uint32) *DiskVolume {
	return open(t, Options{MemoryBytes: 4 << 20, ReserveBytes: 8 << 20}).OpenDisk(fs, diskPath, fileBytes(slots)).Volume(vol)
}

// piece returns n sectors whose content depends on address and version.
func piece(sector, n, version uint64) Piece {
	p := Piece{Sector: sector, Version: version, Data: make([]byte, n*sectorBytes)}
	for i := range n {
		le.PutUint64(p.Data[i*sectorBytes:], sector+i)
		le.PutUint64(p.Data[i*sectorBytes+500:], version)
	}
	return p
}

// found reports whether sectors are on the disk, and fails the test if they come back wrong.
func found(t testing.TB, v *DiskVolume, sector, n, version uint64) bool {
	got := []Piece{{Sector: sector, Version: version, Data: make([]byte, n*sectorBytes)}}
	v.Read(got)
	if got[0].Found && !bytes.Equal(got[0].Data, piece(sector, n, version).Data) {
		t.Errorf("wrong data in %d sectors at %d, version %d", n, sector, version)
	}
	return got[0].Found
}

// writeLines writes version 1 of the first 8 KiB of n lines.
func writeLines(v *DiskVolume, first, n uint64, source Source) {
	for line := first; line < first+n; line++ {
		v.Write(ctx, piece(line*LineSectors, 16, 1), source)
	}
	v.d.Wait(ctx)
}

// wantLines reads what writeLines wrote and checks how many lines are there.
func wantLines(t *testing.T, v *DiskVolume, first, n, want uint64) {
	t.Helper()
	var got uint64
	for line := first; line < first+n; line++ {
		if found(t, v, line*LineSectors+8, 8, 1) && found(t, v, line*LineSectors, 8, 1) {
			got++
		}
	}
	if got != want {
		t.Fatalf("%d of %d lines from %d on are cached, want %d", got, n, first, want)
	}
}

func TestDiskReturnsOnlyTheVersionAskedFor(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 8)
	v.Write(ctx, piece(0, 128, 1), Written)
	v.Write(ctx, piece(3, 1, 2), Written)
	v.d.Wait(ctx)
	if !found(t, v, 0, 3, 1) || !found(t, v, 3, 1, 2) || !found(t, v, 4, 124, 1) {
		t.Error("current data is missing")
	}
	if found(t, v, 0, 8, 1) || found(t, v, 4, 1, 2) || found(t, v.d.Volume(uuid.UUID{9}), 0, 3, 1) {
		t.Error("found another version or another volume's data")
	}
	if used, corrupt := v.d.Usage().Used, value(v.d.c.stats.corrupt); used != lineBytes || corrupt != 0 {
		t.Errorf("%d bytes used, %v corrupt", used, corrupt)
	}
	v.Discard(ctx, 7, 1<<36)
	v.d.Wait(ctx)
	if got := v.ResidentBytes(); got != 4096 || !found(t, v, 4, 3, 1) {
		t.Errorf("%d bytes resident after a discard that leaves part of a block", got)
	}
}

func TestDiskHitReadsOneBlock(t *testing.T) {
	read := 0
	v := openDisk(t, vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, _ int64, n int) error {
		if op == vfs.OpRead {
			read += n
		}
		return nil
	}), 8)
	v.Write(ctx, piece(0, 128, 1), Written)
	v.d.Wait(ctx)
	if !found(t, v, 16, 8, 1) || read != 4096+8*sealBytes {
		t.Errorf("a 4 KiB hit read %d bytes", read)
	}
}

func TestDiskRestart(t *testing.T) {
	for name, c := range map[string]struct {
		remove      string
		slots, want uint64
	}{
		"unchanged": {"", 300, 300}, "enlarged": {"", 900, 300}, "reduced": {"", 70, 70},
		"data deleted": {diskPath, 300, 0}, "index deleted": {diskPath + ".index", 300, 0},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			v := openDisk(t, mem, 300)
			writeLines(v, 0, 300, Written)
			v.d.c.Close()
			mem = mem.CrashClone(rand.New(rand.NewPCG(1, 1)), vfs.CrashOptions{})
			if c.remove != "" {
				if err := mem.Remove(c.remove); err != nil {
					t.Fatal(err)
				}
			}
			v = openDisk(t, mem, uint32(c.slots))
			if got := v.ResidentBytes(); got != int64(c.want)*8192 {
				t.Errorf("%d bytes resident", got)
			}
			wantLines(t, v, 0, 300, c.want)
			writeLines(v, 1000, 50, Written)
			wantLines(t, v, 1000, 50, 50)
		})
	}
}

func TestDiskDamageIsAMiss(t *testing.T) {
	mem := vfs.NewMem()
	data, _ := offsets(1, 9)
	_, seal := offsets(2, 9)
	unreadable, _ := offsets(3, 8)
	v := openDisk(t, vfs.Faulty(mem, func(op vfs.Op, _ string, off int64, _ int) error {
		if op == vfs.OpRead && off == unreadable {
			return errors.New("bad sector")
		}
		return nil
	}), 8)
	writeLines(v, 0, 4, Written)
	if err := errors.Join(mem.Corrupt(diskPath, data+100, []byte{1}), mem.Corrupt(diskPath, seal, []byte{1})); err != nil {
		t.Fatal(err)
	}
	wantLines(t, v, 0, 4, 1)
	if s := &v.d.c.stats; value(s.corrupt) != 2 || value(s.mediaErrors) != 1 {
		t.Errorf("counted %v corrupt and %v unreadable", value(s.corrupt), value(s.mediaErrors))
	}
	writeLines(v, 0, 2, Fetched)
	wantLines(t, v, 0, 2, 2)
}

// Concurrent writers and readers on a tiny disk, with power cuts in between, never get wrong data.
func TestDiskPowerCuts(t *testing.T) {
	rng, mem := rand.New(rand.NewPCG(newSeed(t), 0)), vfs.NewMem()
	var hits atomic.Int64
	for range 20 {
		v := openDisk(t, mem, 40)
		var wg sync.WaitGroup
		for range 4 {
			rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
			wg.Go(func() {
				for range 400 {
					sector, n, version := rng.Uint64N(60)*LineSectors+rng.Uint64N(8), 1+rng.Uint64N(16), 1+rng.Uint64N(2)
					switch op := rng.IntN(100); {
					case op == 0:
						v.d.sync()
					case op < 3:
						v.Discard(ctx, sector, n*50)
					case op < 30:
						v.Write(ctx, piece(sector, n, version), Source(op%3))
					case op < 35:
						v.d.Wait(ctx)
					case found(t, v, sector, n, version):
						hits.Add(1)
					}
				}
			})
		}
		wg.Wait()
		mem = mem.CrashClone(rng, vfs.CrashOptions{})
		v.d.Wait(ctx)
		if v.Drop(); v.ResidentBytes() != 0 || v.d.Usage().Used != 0 {
			t.Fatalf("after Drop: %d bytes resident, %+v", v.ResidentBytes(), v.d.Usage())
		}
	}
	if hits.Load() < 500 {
		t.Errorf("only %d hits", hits.Load())
	}
}

func TestDiskFailure(t *testing.T) {
	for _, failing := range []vfs.Op{vfs.OpCreate, vfs.OpWrite, vfs.OpSyncData} {
		broken, told := errors.New("broken"), make(chan error, 4)
		c := open(t, Options{OnMediaFailure: func(err error) { told <- err }})
		v := c.OpenDisk(vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, _ int64, _ int) error {
			if op == failing {
				return broken
			}
			return nil
		}), diskPath, 1<<20).Volume(vol)
		writeLines(v, 0, 4, Written)
		v.d.sync()
		wantLines(t, v, 0, 4, 0)
		c.Close()
		if len(told) != 1 || !errors.Is(<-told, broken) || value(c.stats.mediaUp) != 0 {
			t.Errorf("a failed %s was not reported exactly once", failing)
		}
	}
}

func TestDiskStallDelaysWritersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		v := openDisk(t, vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, _ int64, _ int) error {
			if op == vfs.OpWrite {
				<-resume
			}
			return nil
		}), 8)
		began := time.Now()
		writeLines(v, 0, 1000, Written)
		if took := time.Since(began); took != stallTimeout {
			t.Errorf("writers waited for %s", took)
		}
		close(resume)
		synctest.Wait()
		writeLines(v, 2000, 4, Written)
		wantLines(t, v, 2000, 4, 4)
	})
}

func TestDiskLeavesTheReserveFree(t *testing.T) {
	mem := vfs.NewMem()
	mem.SetCapacity(20 << 20)
	v := openDisk(t, mem, 1000)
	writeLines(v, 0, 1000, Written)
	if free, _ := mem.Free("/cache"); free < 8<<20 || v.d.PinLimit() > 12<<20 {
		t.Errorf("%d bytes are free, and %d may be pinned", free, v.d.PinLimit())
	}
	wantLines(t, v, 900, 100, 100)
}

func TestDiskForgetsDeletedVolumes(t *testing.T) {
	empty := openDisk(t, vfs.NewMem(), 8)
	d := empty.d
	writeLines(d.Volume(uuid.UUID{2}), 0, 1, Written)
	for i := range 400 {
		id := uuid.New()
		writeLines(d.Volume(id), 0, 1, Written)
		d.c.Put(Key{Volume: id}, nil)
		d.Volume(id).Drop()
		d.c.DropVolume(id)
		if i%20 == 0 {
			runtime.GC()
		}
	}
	if n := max(len(d.byTag), len(d.index.volumes), len(d.c.volumes)); n > 150 {
		t.Errorf("%d volumes are remembered", n)
	}
	writeLines(empty, 0, 1, Written)
	wantLines(t, d.Volume(vol), 0, 1, 1)
	wantLines(t, d.Volume(uuid.UUID{2}), 0, 1, 1)
}
