package readcache

import (
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

// whileLoading calls test with a disk that has read no index, and returns it once it is loaded. test is
// not called if reads would wait.
func whileLoading(t testing.TB, fs vfs.FS, slots uint32, test func(*DiskVolume)) *DiskVolume {
	reached, release := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fs = vfs.Faulty(fs, func(op vfs.Op, name string, _ int64, _ int) error {
		if op == vfs.OpRead && name == diskPath+".index" {
			once.Do(func() { close(reached) })
			<-release
		}
		return nil
	})
	d, searchable, loaded := open(t, Options{MemoryBytes: 4 << 20, ReserveBytes: 8 << 20}).StartDisk(fs, diskPath, fileBytes(slots))
	d.EnablePacking()
	<-reached
	defer func() {
		close(release)
		<-loaded
	}()
	select {
	case <-searchable:
		test(d.Volume(vol))
	default:
	}
	return d.Volume(vol)
}

func saveLocator(t testing.TB, v *DiskVolume) {
	t.Helper()
	if err := v.d.SaveLocator(ctx); err != nil {
		t.Fatal(err)
	}
}

// Lines are evicted, packed and moved while locators are made. Each start must find all that the last life had.
func TestLocatorFindsWhatTheIndexHad(t *testing.T) {
	testtier.SlowUnderRace(t)
	const slots, lines = 40, 120
	for _, interleaved := range []bool{false, true} {
		mem, rng := vfs.NewMem(), rand.New(rand.NewPCG(3, 3))
		v := openPacking(t, mem, slots)
		v.d.mayInterleave.Store(interleaved)
		writeLines(v, 0, 1, Fetched)
		saveLocator(t, v)
		var packed int64
		for life := range 6 {
			var saver sync.WaitGroup
			for i := range 400 {
				if i == 200 && life%2 == 0 {
					saver.Go(func() { saveLocator(t, v) })
				}
				readThrough(t, v, rng.Uint64N(lines)*packCells+rng.Uint64N(2), 1)
			}
			saver.Wait()
			v.Outdate(0, lines/2*LineSectors)
			if !v.d.Yield(ctx, fileBytes(uint32(v.d.Usage().Used/lineBytes))) {
				t.Fatal("nothing was moved")
			}
			var had []uint64
			for line := range uint64(lines) {
				for _, sector := range []uint64{line * LineSectors, line*LineSectors + blockSectors} {
					if v.Contains(sector, blockSectors) {
						had = append(had, sector)
					}
				}
			}
			packed += v.packed.Load()
			v.d.c.Close()
			mem = mem.CrashClone(rng, vfs.CrashOptions{})
			missing := len(had)
			v = whileLoading(t, mem, slots, func(v *DiskVolume) {
				for _, sector := range had {
					if found(t, v, sector, blockSectors, 1) {
						missing--
					}
					if found(t, v, sector, 1, 2) || found(t, v.d.Volume(uuid.UUID{9}), sector, 1, 1) {
						t.Errorf("sector %d was found in another version or volume", sector)
					}
				}
			})
			if missing > 0 {
				t.Fatalf("life %d: %d of %d blocks were not found", life, missing, len(had))
			}
		}
		if packed == 0 {
			t.Error("nothing was packed")
		}
	}
}

// The locator never forgets a place, so it can list a line twice. Each place has only a part of it here.
func TestSectorInTwoPlacesCountsOnce(t *testing.T) {
	mem := vfs.NewMem()
	v := openDisk(t, mem, 8)
	writeLines(v, 0, 1, Fetched)
	saveLocator(t, v)
	v.Outdate(0, LineSectors)
	writeLines(v, 0, 1, Fetched)
	v.d.c.Close()
	places := 0
	whileLoading(t, mem, 8, func(v *DiskVolume) {
		places = len(v.d.search.Load().find(ctx, v.tag, 0))
		if !found(t, v, 0, 16, 1) {
			t.Error("the cached sectors were not found")
		}
		if found(t, v, 0, 32, 1) {
			t.Error("a piece was found although only half of it is cached")
		}
	})
	if places < 2 {
		t.Errorf("the locator has %d places for the line, want two", places)
	}
}

// The lines that get their slots during the passes over the index are not all in the table.
func TestLocatorHasLinesThatArriveWhileItIsMade(t *testing.T) {
	mem := vfs.NewMem()
	var v *DiskVolume
	var once sync.Once
	v = openDisk(t, vfs.Faulty(mem, func(op vfs.Op, name string, off int64, _ int) error {
		if op == vfs.OpWrite && strings.HasSuffix(name, ".tmp") && off > 0 {
			once.Do(func() {
				writeLines(v, 10, 5, Fetched)
				writeLines(v, 15, 5, Fetched)
			})
		}
		return nil
	}), 30)
	writeLines(v, 0, 10, Fetched)
	saveLocator(t, v)
	writeLines(v, 20, 10, Fetched)
	v.d.c.Close()
	served := false
	whileLoading(t, mem, 30, func(v *DiskVolume) {
		wantLines(t, v, 0, 40, 30)
		served = true
	})
	if !served {
		t.Error("reads wait for the index")
	}
}

// A locator that lacks lines would have them downloaded, so it must go.
func TestIncompleteLocatorIsDeleted(t *testing.T) {
	for name, spoil := range map[string]func(v *DiskVolume, full *atomic.Bool){
		"a full disk": func(v *DiskVolume, full *atomic.Bool) {
			full.Store(true)
			if err := v.d.SaveLocator(ctx); !vfs.IsFull(err) {
				t.Errorf("saving on a full disk: %v", err)
			}
		},
		"another layout": func(v *DiskVolume, _ *atomic.Bool) { v.d.EnableInterleaving() },
	} {
		mem := vfs.NewMem()
		var full atomic.Bool
		v := openDisk(t, vfs.Faulty(mem, func(op vfs.Op, name string, _ int64, _ int) error {
			if op == vfs.OpWrite && full.Load() && strings.Contains(name, locatorSuffix) {
				return syscall.ENOSPC
			}
			return nil
		}), 8)
		saveLocator(t, v)
		spoil(v, &full)
		writeLines(v, 0, 4, Fetched)
		if files, _ := mem.ReadDir("/cache"); !v.d.LocatorDue() || len(files) != 2 {
			t.Errorf("%s: no locator is due, or the files are %v", name, files)
		}
		v.d.c.Close()
		wantLines(t, whileLoading(t, mem, 8, func(*DiskVolume) { t.Errorf("%s: reads do not wait", name) }), 0, 4, 4)
	}
}

// The larger table takes several passes.
func TestLocatorListsEveryLineAndReadsOnePage(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, slots := range []uint32{50_000, 500_000} {
		var read atomic.Int64
		fs := vfs.Faulty(vfs.NewMem(), func(op vfs.Op, name string, _ int64, n int) error {
			if op == vfs.OpRead && name == diskPath+locatorSuffix {
				read.Add(int64(n))
			}
			return nil
		})
		v := openDisk(t, fs, slots)
		fillIndex(t, v)
		v.d.index.placed = nil
		saveLocator(t, v)
		v.d.c.Close()
		listed := 0
		whileLoading(t, fs, slots, func(v *DiskVolume) {
			for line := uint32(0); line < slots; line += slots / 1000 {
				if places := v.d.search.Load().find(ctx, v.tag, line); len(places) > 0 && places[0].slot == line+1 {
					listed++
				}
			}
		})
		if listed != 1000 || read.Load() > 1001*pageBytes {
			t.Errorf("%d slots: %d of 1000 lines were found by reading %d bytes", slots, listed, read.Load())
		}
	}
}

// Whatever the locator has, a read returns the right data or none, and the index still loads.
func FuzzLocatorFile(f *testing.F) {
	f.Add(uint16(0), []byte("ISERGRL2"))
	f.Add(uint16(pageBytes), []byte{3, 0, 0, 0})
	f.Add(uint16(2*pageBytes+4), []byte{255, 1})
	f.Fuzz(func(t *testing.T, at uint16, content []byte) {
		mem := vfs.NewMem()
		v := openDisk(t, mem, 8)
		writeLines(v, 0, 4, Fetched)
		saveLocator(t, v)
		writeLines(v, 4, 4, Fetched)
		v.d.c.Close()
		file, err := mem.OpenFile(diskPath+locatorSuffix, os.O_RDWR, 0)
		if err == nil {
			_, err = file.WriteAt(content, int64(at))
		}
		if err != nil {
			t.Fatal(err)
		}
		v = whileLoading(t, mem, 8, func(v *DiskVolume) {
			for line := range uint64(8) {
				found(t, v, line*LineSectors, 16, 1)
			}
		})
		wantLines(t, v, 0, 8, 8)
	})
}
