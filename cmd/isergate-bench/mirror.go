package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

const (
	mirrorName = "second"
	mirrorRate = 50_000_000 // bytes per second at which the lag is measured
)

func (h *harness) mirror(ctx context.Context) error {
	return h.withTier(ctx, 0, (*tier).storeInMemory, (*tier).start, (*tier).mirrorCost, (*tier).mirrorLag)
}

// addMirror adds a mirror at the same distance as the first bucket, and waits for it.
func (t *tier) addMirror(ctx context.Context) error {
	return errors.Join(t.gateway.cli(ctx, "mirror", "add", mirrorName, t.distant.URL(bucketName, mirrorName)), t.gateway.cli(ctx, "mirror", "wait", mirrorName))
}

func (t *tier) note(format string, args ...any) {
	t.say(format, args...)
	t.report.Notes = append(t.report.Notes, fmt.Sprintf(format, args...))
}

// mirrorCost compares random writes with a mirror to the mean of a run before and a run after it.
func (t *tier) mirrorCost(ctx context.Context) error {
	var iops [3]float64
	remove := func(ctx context.Context) error {
		return errors.Join(t.gateway.cli(ctx, "mirror", "wait", mirrorName), t.gateway.cli(ctx, "mirror", "remove", mirrorName))
	}
	for i, next := range []func(context.Context) error{t.addMirror, remove, t.gateway.client.Drain} {
		r, err := t.bench(ctx, t.volume, bench.Options{Pattern: bench.RandWrite, BlockSize: 4 << 10, Depth: 32, Duration: t.o.Time / 2})
		if err != nil {
			return err
		}
		if err := next(ctx); err != nil {
			return err
		}
		iops[i] = r.IOPS
	}
	t.note("4 KiB random writes at depth 32: %.0f IOPS with a mirror, and %.0f before and %.0f after it. The mirror costs %.0f %%.",
		iops[1], iops[0], iops[2], 100*(1-2*iops[1]/(iops[0]+iops[2])))
	return nil
}

// mirrorLag samples the lag under a steady stream of writes.
func (t *tier) mirrorLag(ctx context.Context) error {
	if err := errors.Join(t.addMirror(ctx), t.gateway.cli(ctx, "volume", "set", storeVolume, "--max-bandwidth", fmt.Sprint(mirrorRate))); err != nil {
		return err
	}
	var r *bench.Result
	done := make(chan error, 1)
	go func() {
		var err error
		r, err = t.bench(ctx, t.volume, bench.Options{Pattern: bench.Write, BlockSize: 1 << 20, Depth: 4, Duration: 2 * t.o.Time})
		done <- err
	}()
	for lag := 0.0; ; {
		v, err := t.gateway.client.Volume(ctx, storeVolume)
		if err != nil || len(v.Mirrors) == 0 {
			return errors.Join(errors.New("the volume reports no mirror"), err, <-done)
		}
		lag = max(lag, v.Mirrors[0].LagSeconds)
		select {
		case err := <-done:
			if err == nil {
				t.note("At %.0f MB/s, with both buckets 30 ms away, the mirror lagged at most %.1f s.", r.MBps, lag)
			}
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
