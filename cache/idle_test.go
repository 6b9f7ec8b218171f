package cache

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// TestIdleVolumes: many volumes of which nobody wants anything take next to no memory, and are served soon after a restart. With
// ISERGATE_LONG=1 there are 1,000, and the figures are held to what is promised: 64 KiB each.
func TestIdleVolumes(t *testing.T) {
	n, long := 40, testtier.Long.On()
	if long {
		n = 1000
	}
	opt := Options{
		Dir: t.TempDir(), Node: testNode, JournalBytes: 64 << 20, SegmentBytes: 16 << 20, ReadCacheBytes: -1, MaxObjectAge: time.Millisecond,
		Logger: slog.New(slog.DiscardHandler),
	}
	bucket := objectstore.NewMem()
	memory := func() uint64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc + m.StackInuse
	}
	config := func(i int) VolumeConfig {
		return VolumeConfig{
			ID: uuid.UUID{14: byte(i >> 8), 15: byte(i), 0: 1}, Name: fmt.Sprint(i), SizeBytes: 1 << 40, BlockSize: 4096, Policy: DefaultPolicy, Bucket: bucket,
		}
	}
	e, err := Open(t.Context(), opt)
	if err != nil {
		t.Fatal(err)
	}
	for i := range n {
		v := create(t, e, config(i))
		put(t, v, int64(i)*4096, 4096, byte(i))
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.Close(context.Background()); err != nil {
		t.Fatal(err)
	}

	began, used := time.Now(), cpuTime()
	if e, err = Open(t.Context(), opt); err != nil {
		t.Fatal(err)
	}
	before := memory()
	for i := range n {
		if _, err := e.Volume(t.Context(), config(i)); err != nil {
			t.Fatal(err)
		}
	}
	took, cpu := time.Since(began), cpuTime()-used
	for _, v := range e.all() {
		if err := v.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
	}
	each := (int64(memory()) - int64(before)) / int64(n)
	t.Logf("%d volumes: %d bytes each, open after %v, %v of CPU", n, each, took.Round(time.Millisecond), cpu.Round(time.Millisecond))
	if long && each > 64<<10 {
		t.Errorf("an idle volume takes %d bytes", each)
	}
	for i, v := range e.all() {
		if i%10 == 0 {
			k := int(v.id[14])<<8 | int(v.id[15])
			wantBytes(t, v, int64(k)*4096, 4096, byte(k))
		}
	}
	closeEngine(t, e)
}

func TestIdleVolumeHasOneGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, func(o *Options) {
			withFormat3(testRing())(o)
			o.Scrub = ScrubOptions{Interval: time.Minute, ReadPeriod: time.Minute}
		})
		// Other tests run in parallel, so count only the goroutines of this bubble.
		goroutines := func() int {
			time.Sleep(2 * time.Minute)
			synctest.Wait()
			stacks := make([]byte, 16<<20)
			stacks = stacks[:runtime.Stack(stacks, true)]
			return bytes.Count(stacks, regexp.MustCompile(`synctest bubble \d+\b[],]`).Find(stacks))
		}
		before := goroutines()
		const n = 20
		for i := range byte(n) {
			put(t, create(t, r.e, r.config(2+i, 1<<20)), 0, 4096, i)
		}
		if more := goroutines() - before; more != n {
			t.Errorf("%d idle volumes have %d goroutines", n, more)
		}
		for _, v := range r.e.all() {
			if v.Scrubbed().IsZero() || v.BucketUsage().MeasuredAt.IsZero() {
				t.Errorf("the jobs of volume %s have not run", v.id)
			}
		}
	})
}
