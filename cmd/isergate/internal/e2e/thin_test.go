package e2e

import (
	"context"
	wire "encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
)

const (
	thinMemory = 512 << 20 // the gateway's memory, as configured
	thinConfig = `
memory: 512MiB
cache:
  journal: 256MiB
  segment: 32MiB
  read_cache: 256MiB
  object_age: 200ms
`
	thinTarget = "iqn.2026-11.io.isergate:thin"
	thinBlocks = 1024 // that were really written, the first of the volume: each begins with its number
	thinSize   = 16 << 40
)

// thinAt is where extent i of the volume lies, a multiple of 4 KiB behind what was written, and which of the blocks it is.
func thinAt(seed uint64, i int) (lba uint64, block int) {
	rng := rand.New(rand.NewPCG(seed, uint64(i)))
	lba = thinBlocks + rng.Uint64N(thinSize/4096-thinBlocks)
	return lba, int(lba * 0x9e3779b97f4a7c15 >> 32 % thinBlocks) // of two at one place, too
}

// A thin volume of 16 TiB, written 4 KiB here and there: what the process has of its own stays within `memory`, mapped files
// included, under reads all over it and after kill -9, and it serves again at once. With ISERGATE_LONG=1 there are 4 million such extents.
//
// The map is filled while the gateway is stopped, with places of the blocks that were written through it: so the reads see real data.
func TestThinVolume(t *testing.T) {
	extents, reads := 20_000, 5_000
	if testtier.Long.On() {
		extents, reads = 4_000_000, 400_000
	}
	_, rng := crashRounds(t, 1)
	seed := rng.Uint64()
	g := newGatewayOn(t, "", thinConfig, "--open").start()
	var v api.Volume
	g.run("volume", "create", "thin", "--size", "16TiB", "--block-size", "4096", "--target", thinTarget)
	data := make([]byte, thinBlocks*4096)
	for i := range thinBlocks {
		wire.LittleEndian.PutUint64(data[i*4096:], uint64(i)+1)
	}
	g.withUnit(func(u *initiator.LUN) {
		if err := u.Write(t.Context(), 0, data, false); err != nil {
			t.Fatal(err)
		}
	})
	g.run("volume", "wait", "thin", "--level", "object")
	stop := func() {
		if code := g.stop(); code != exitOK {
			t.Fatalf("exit %d", code)
		}
	}
	stop()
	// What is restored from the bucket has a map from the start: elsewhere the journal covers what the map does not have yet.
	if err := os.RemoveAll(g.data()); err != nil {
		t.Fatal(err)
	}
	g.start()
	g.run("volume", "restore", "--from", g.bucket(), "--volume", "thin")
	g.run("target", "create", thinTarget)
	g.run("lun", "map", thinTarget, "thin", "--lun", "0")
	g.json(&v, "volume", "show", "thin")
	stop()
	began := time.Now()
	fillThin(t, filepath.Join(g.data(), "maps"), uuid.MustParse(v.UUID), seed, extents)
	t.Logf("%d extents were put into the map in %v", extents, time.Since(began).Round(time.Millisecond))

	serve := func(what string) {
		began := time.Now()
		g.start()
		g.readThin(seed, 0, 1)
		took := time.Since(began)
		g.readThin(seed, extents, reads)
		m := readMemory(t, g.cmd.Process.Pid)
		t.Logf("%s: serves after %v; of its own %d MiB, of mapped files %d MiB, at most %d MiB of both; %s s of garbage collection", what,
			took.Round(time.Millisecond), m.own>>20, m.files>>20, m.most>>20, g.metric("go_gc_duration_seconds_sum"))
		if m.most > thinMemory {
			t.Errorf("%s: %d MiB were resident, %d MiB are configured", what, m.most>>20, thinMemory>>20)
		}
	}
	serve("started in good order")
	g.kill()
	serve("after kill -9")
}

// fillThin adds extents to the map of a volume that nobody serves.
func fillThin(t *testing.T, dir string, id uuid.UUID, seed uint64, extents int) {
	t.Helper()
	store, err := homemap.OpenBadger(dir, homemap.BadgerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	m, err := homemap.Open(store, id, homemap.Options{Cache: homemap.NewPageCache(homemap.CacheOptions{})})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	at, ok := m.Position()
	written, err := m.Lookup(0, thinBlocks*8, nil)
	if err != nil || !ok || len(written) != 1 {
		t.Fatalf("%+v, %v, %v", written, ok, err)
	}
	batch := make([]extent.Extent, 0, 2048)
	for i := range extents {
		lba, block := thinAt(seed, i)
		e := written[0].Part(uint64(block)*8, 8)
		e.Start = lba * 8
		if batch = append(batch, e); len(batch) == cap(batch) || i == extents-1 {
			if err := m.Insert(batch...); err != nil {
				t.Fatal(err)
			}
			batch = batch[:0]
		}
	}
	if err := m.Checkpoint(t.Context(), at); err != nil {
		t.Fatal(err)
	}
}

// withUnit runs f with a session to the thin volume.
func (g *gatewayProcess) withUnit(f func(*initiator.LUN)) {
	g.t.Helper()
	s, err := initiator.Dial(g.t.Context(), g.options(overTCP, "iqn.2026-11.io.isergate:reader", thinTarget))
	if err != nil {
		g.t.Fatal(err)
	}
	defer s.Close()
	u, err := s.OpenLUN(g.t.Context(), 0)
	if err != nil {
		g.t.Fatal(err)
	}
	f(u)
}

// readThin reads some of the extents, several at once, and checks what they hold. With no extents it reads a block that was really written.
func (g *gatewayProcess) readThin(seed uint64, extents, reads int) {
	g.t.Helper()
	const streams = 16
	g.withUnit(func(u *initiator.LUN) {
		ctx, cancel := context.WithCancelCause(g.t.Context())
		defer cancel(nil)
		var all sync.WaitGroup
		for s := range min(streams, reads) {
			all.Go(func() {
				b := make([]byte, 4096)
				for i := s; i < reads && ctx.Err() == nil; i += streams {
					lba, block := uint64(i%thinBlocks), i%thinBlocks
					if extents > 0 {
						lba, block = thinAt(seed, int(uint64(i)*0x9e3779b97f4a7c15%uint64(extents)))
					}
					if err := u.Read(ctx, lba, b); err != nil {
						cancel(err)
					} else if got := wire.LittleEndian.Uint64(b); got != uint64(block)+1 {
						cancel(fmt.Errorf("block %d holds what was written as %d, not %d", lba, int64(got)-1, block))
					}
				}
			})
		}
		all.Wait()
		if err := context.Cause(ctx); err != nil {
			g.t.Fatal(err)
		}
	})
}

// processMemory is what of a process is resident, in bytes: its own, that of mapped files, and the most of both there ever was.
type processMemory struct{ own, files, most int64 }

func readMemory(t *testing.T, pid int) (m processMemory) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		n, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		switch name {
		case "RssAnon":
			m.own = n << 10
		case "RssFile":
			m.files = n << 10
		case "VmHWM":
			m.most = n << 10
		}
	}
	return m
}
