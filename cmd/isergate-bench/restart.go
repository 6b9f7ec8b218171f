package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// restarts fills a journal with random 4 KiB writes, once, and then kills the gateway in each round.
// Uploads are limited to a trickle, so that the writes stay dirty.
func (h *harness) restarts(ctx context.Context) (err error) {
	dirty := h.o.Dirty
	journal := max(dirty/2*3, 512<<20) // writers are slowed from 80% of the budget on
	h.say("preparing: a journal of %d MiB gets %d MiB of 4 KiB writes", journal>>20, dirty>>20)
	g, err := h.newGateway(ctx, "restart", "", journal, "destage:\n  rate: 64KiB/s\n", nil)
	if err != nil {
		return err
	}
	defer func() {
		g.process.kill()
		err = errors.Join(err, os.RemoveAll(g.dir))
	}()
	volume, err := g.create(ctx, storeVolume, dirty, "local", journal)
	if err := errors.Join(err, g.prepared(ctx)); err != nil {
		return err
	}
	if _, err := h.bench(ctx, volume, bench.Options{Pattern: bench.RandWrite, BlockSize: 4 << 10, Depth: 32, Count: uint64(dirty >> 12)}); err != nil {
		return err
	}
	for range h.o.Rounds {
		took, err := g.crashAndServe(ctx, volume)
		if err != nil {
			return err
		}
		v, err := g.client.Volume(ctx, storeVolume)
		if err != nil {
			return err
		}
		if v.DirtyBytes < dirty/8*7 {
			return fmt.Errorf("only %d of %d bytes were dirty after the restart", v.DirtyBytes, dirty)
		}
		h.say("%-70s %8.2f s", h.o.restartTask(), took.Seconds())
		h.report.Restart = append(h.report.Restart, took.Seconds())
	}
	return nil
}

// crashAndServe kills the gateway, and returns how long the next one takes to serve a volume.
func (g *gateway) crashAndServe(ctx context.Context, volume *target) (time.Duration, error) {
	g.client.Close()
	g.process.kill()
	if err := evict(filepath.Join(g.dir, "data", "journal")); err != nil { // an earlier round has read it
		return 0, err
	}
	began := time.Now()
	if err := g.start(ctx); err != nil {
		return 0, err
	}
	for _, pattern := range []bench.Pattern{bench.RandRead, bench.RandWrite} {
		var last error
		if err := poll(ctx, startPatience, func() (bool, error) {
			_, last = g.h.bench(ctx, volume, bench.Options{Pattern: pattern, BlockSize: 4 << 10, Depth: 1, Count: 1})
			return last == nil, nil
		}); err != nil {
			return 0, errors.Join(err, last)
		}
	}
	return time.Since(began), nil
}

// evict removes the files of a directory from the page cache.
func evict(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		f, err := os.Open(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
			return err
		}
	}
	return err
}

func (r *Report) restartTable() table {
	t := table{{"Task", "Median", "Range"}}
	if s := r.Restart; len(s) > 0 {
		t = append(t, []string{r.Options.restartTask(), fmt.Sprintf("%.1f s", median(s)), fmt.Sprintf("%.1f–%.1f", slices.Min(s), slices.Max(s))})
	}
	return t
}

func (o *Options) restartTask() string {
	return fmt.Sprintf("First read and write after kill -9 with %s of dirty 4 KiB writes", units.Size(o.Dirty).Human())
}
