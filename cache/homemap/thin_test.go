package homemap

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/internal/testtier"
)

const (
	thinSectors = 16 << 40 / extent.SectorSize
	thinCache   = 64 << 20  // what a gateway with memory: 512MiB gives it
	thinHeap    = 256 << 20 // and the Go runtime
	thinSamples = 20_000
)

// thinExtent is what write i of the test puts into the map: 4 KiB anywhere in 16 TiB.
func thinExtent(seed, i uint64) extent.Extent {
	at := rand.New(rand.NewPCG(seed, i)).Uint64N(thinSectors) &^ 7
	return extent.Extent{Start: at, Sectors: 8, LSN: i, Kind: extent.Data, Loc: extent.Location{Ref: i/2048 + 1, Epoch: 1, Sector: uint32(i%2048) * 8}}
}

func usedCPU() time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// resident returns the bytes of the process in memory: its own, those of mapped files, which the system takes away as it likes, and the most of both there ever were.
func resident(t testing.TB) (own, files, most int64) {
	text, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		n, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		switch name {
		case "RssAnon":
			own = n << 10
		case "RssFile":
			files = n << 10
		case "VmHWM":
			most = n << 10
		}
	}
	return own, files, most
}

// TestThin: the map of a thin volume of 16 TiB with -extents random writes of 4 KiB, a checkpoint for each journal segment of 64 MiB, on a
// process that ends without closing anything. It must be found whole, and its pages stay within their budget. With ISERGATE_LONG=1 there are 4 million, and
// the figures are printed: memory, CPU of a lookup, time to open.
func TestThin(t *testing.T) {
	testtier.SlowUnderRace(t)
	if dir := os.Getenv("HOMEMAP_THIN"); dir != "" {
		thinWriter(t, dir)
		return
	}
	extents := uint64(*extentsFlag)
	if testtier.Long.On() {
		extents = 4_000_000
	} else if testing.Short() {
		extents /= 6
	}
	seed, dir := newSeed(t), t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestThin$", "-test.v", "-seed", fmt.Sprint(seed), "-extents", fmt.Sprint(extents))
	cmd.Env = append(os.Environ(), "HOMEMAP_THIN="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	} else {
		t.Logf("%s", out)
	}
	began, used := time.Now(), usedCPU()
	s := mustOpenBadger(t, dir)
	defer s.Close()
	m := mustOpen(t, s, NewPageCache(CacheOptions{Bytes: thinCache}))
	t.Logf("opened after the kill in %v, %v of CPU", time.Since(began).Round(time.Millisecond), (usedCPU() - used).Round(time.Millisecond))
	thinCheck(t, m, seed, extents)
}

// thinCheck looks some of the writes up.
func thinCheck(t *testing.T, m *Map, seed, extents uint64) {
	t.Helper()
	at, ok := m.Position()
	if !ok || at.LSN != extents {
		t.Fatalf("the checkpoint is at %d of %d, %v", at.LSN, extents, ok)
	}
	var out []extent.Extent
	for i := uint64(1); i <= extents; i += max(1, extents/thinSamples) {
		want := thinExtent(seed, i)
		var err error
		if out, err = m.Lookup(want.Start, 8, out[:0]); err != nil {
			t.Fatal(err)
		}
		if len(out) != 1 || out[0].LSN < i || out[0].LSN == i && out[0] != want {
			t.Fatalf("write %d at sector %d: %+v", i, want.Start, out)
		}
	}
}

// thinWriter is the process that is not closed.
func thinWriter(t *testing.T, dir string) {
	debug.SetMemoryLimit(thinHeap)
	seed, extents := *seedFlag, uint64(*extentsFlag)
	s := mustOpenBadger(t, dir)
	c := NewPageCache(CacheOptions{Bytes: thinCache})
	m := mustOpen(t, s, c)
	const object, segment = 2048, 8 * 2048
	batch := make([]extent.Extent, 0, object)
	began, used := time.Now(), usedCPU()
	high := int64(0)
	for i := uint64(1); i <= extents; i++ {
		batch = append(batch, thinExtent(seed, i))
		if len(batch) < object && i < extents {
			continue
		}
		if err := m.Insert(batch...); err != nil {
			t.Fatal(err)
		}
		batch = batch[:0]
		high = max(high, c.Bytes())
		if i%segment == 0 || i == extents {
			if err := m.Checkpoint(ctx, Checkpoint{Position: Position{Epoch: 1, LSN: i}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	figures := map[string]any{
		"extents": extents, "pages": m.PresentPages(), "page cache MiB": high >> 20, "beside KiB": m.Bytes() >> 10,
		"insert µs": float64(time.Since(began).Microseconds()) / float64(extents), "insert CPU µs": float64((usedCPU() - used).Microseconds()) / float64(extents),
	}
	if high > thinCache+1<<20 {
		t.Errorf("%d bytes of pages, the budget is %d", high, thinCache)
	}
	lookup := func(name string, n int, at func(i int) uint64) {
		var out []extent.Extent
		used := usedCPU()
		for i := range n {
			var err error
			if out, err = m.Lookup(at(i), 8, out[:0]); err != nil {
				t.Fatal(err)
			}
		}
		figures[name] = float64((usedCPU() - used).Nanoseconds()) / float64(n) / 1000
	}
	hot := make([]uint64, min(10_000, extents))
	for i := range hot {
		hot[i] = thinExtent(seed, extents-uint64(i)).Start
	}
	rounds := int(min(extents, 200_000))
	lookup("lookup, cold, CPU µs", rounds, func(i int) uint64 { return thinExtent(seed, 1+uint64(i)*extents/uint64(rounds)).Start })
	lookup("hot once", len(hot), func(i int) uint64 { return hot[i] })
	delete(figures, "hot once")
	lookup("lookup, warm, CPU µs", 1_000_000, func(i int) uint64 { return hot[i%len(hot)] })
	var heap runtime.MemStats
	runtime.ReadMemStats(&heap)
	own, files, most := resident(t)
	figures["own MiB"], figures["of mapped files MiB"], figures["resident at most MiB"] = own>>20, files>>20, most>>20
	figures["heap in use MiB"], figures["heap goal MiB"] = heap.HeapInuse>>20, heap.NextGC>>20
	text, err := json.Marshal(figures)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("%s\n", text)
	if !t.Failed() {
		os.Exit(0) // nothing is closed
	}
}
