package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

const (
	classMirror = "mirrored"
	mirrorName  = "second"
	mirrorRate  = 50_000_000 // bytes per second of steadyLoad
	// steadyTimes is the length of steadyLoad in measurements: a minute by default.
	steadyTimes = 6
)

// The targets of the mirror part. Each is a new gateway with new servers.
const (
	noMirror   = "no mirror"
	liveMirror = "mirror"
	hungMirror = "hung mirror" // its server is suspended
)

var (
	mirrorTargets = []string{noMirror, liveMirror, hungMirror}
	mirroredLoad  = load{"4 KiB random write", bench.RandWrite, 4 << 10, 32}
	steadyLoad    = load{"1 MiB sequential write, limited to 50 MB/s", bench.Write, 1 << 20, 4}
)

func (l load) mirrorID(target string) ID { return ID{l.name, l.depth, classMirror, target} }

// mirrorRound measures what a mirror costs, in an order that rotates by round. The long steady
// load runs in the first round only.
func (h *harness) mirrorRound(ctx context.Context, round int) error {
	run := func(l load, target string) error {
		if !h.cases.MatchString(l.mirrorID(target).String()) {
			return nil
		}
		return h.withTier(ctx, round, (*tier).storeInMemory, (*tier).start, func(t *tier, ctx context.Context) error {
			return t.mirrored(ctx, l, target)
		})
	}
	for i := range mirrorTargets {
		if err := run(mirroredLoad, mirrorTargets[(i+round)%len(mirrorTargets)]); err != nil {
			return err
		}
	}
	if round > 0 {
		return nil
	}
	return run(steadyLoad, liveMirror)
}

// addMirror adds a mirror on a second server, as distant as the first.
func (t *tier) addMirror(ctx context.Context) (*s3test.Server, error) {
	server, distant, err := t.startServer(ctx)
	if err != nil {
		return nil, err
	}
	keys := filepath.Join(t.dir, "mirror.env")
	if err := os.WriteFile(keys, []byte(strings.Join(server.Env()[:2], "\n")), 0o600); err != nil {
		return nil, err
	}
	return server, t.gateway.cli(ctx, "mirror", "add", mirrorName, distant.URL(bucketName, gatewayPrefix), "--credentials-file", keys)
}

// switchToMirror suspends the first bucket's server, gives a fifth of the fleet a backlog, and
// switches it to the mirror.
func (t *tier) switchToMirror(ctx context.Context) error {
	g := t.gateway
	if _, err := t.addMirror(ctx); err != nil {
		return err
	}
	count, err := t.fillFleet(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(g.cli(ctx, "mirror", "wait", mirrorName), t.server.Suspend(), g.touchFleet(ctx, count)); err != nil {
		return err
	}
	return t.timed(ctx, fmt.Sprintf("S3 30 ms away: mirror switch of %d volumes, until their backlog is uploaded", count), []*gateway{g}, func() error {
		if err := g.cli(ctx, "mirror", "switch", mirrorName); err != nil {
			return err
		}
		return g.client.Drain(ctx)
	})
}

// mirrored fills the volume and records one load.
func (t *tier) mirrored(ctx context.Context, l load, target string) (err error) {
	var second *s3test.Server
	if target != noMirror {
		if second, err = t.addMirror(ctx); err != nil {
			return err
		}
	}
	err = t.fill(ctx, t.volume, t.o.Size)
	if err == nil && second != nil {
		err = t.gateway.cli(ctx, "mirror", "wait", mirrorName)
	}
	if err == nil && target == hungMirror {
		err = second.Suspend()
	}
	if err := errors.Join(err, syncFS(t.dir)); err != nil {
		return err
	}
	var s Sample
	measure := func() (err error) {
		if l == steadyLoad {
			s, err = t.steady(ctx)
		} else {
			s, err = t.measure(ctx, t.volume, l, strings.ReplaceAll(target, " ", "-"), t.number)
		}
		return err
	}
	var copied MirrorSample
	if target == liveMirror {
		copied, err = t.watchMirror(ctx, measure)
		s.Mirror = &copied
	} else {
		err = measure()
	}
	if err == nil {
		t.record(t.number, l.mirrorID(target), s)
	}
	return err
}

func (t *tier) steady(ctx context.Context) (Sample, error) {
	if err := t.gateway.cli(ctx, "volume", "set", storeVolume, "--max-bandwidth", fmt.Sprint(mirrorRate)); err != nil {
		return Sample{}, err
	}
	l := steadyLoad
	r, err := t.bench(ctx, t.volume, bench.Options{Pattern: l.pattern, BlockSize: l.block, Depth: l.depth, Duration: steadyTimes * t.o.Time})
	if err != nil {
		return Sample{}, err
	}
	return benchSample(r, 0), nil
}

// MirrorSample describes a mirror from the start of a load until it has all of its writes.
type MirrorSample struct {
	LagSeconds      float64 `json:"largest_lag_seconds"`
	UploadedBytes   uint64  `json:"uploaded_bytes"`
	DownloadedBytes uint64  `json:"downloaded_bytes"` // from the first bucket
}

// watchMirror samples the mirror's lag during a load, and until the mirror has caught up.
func (t *tier) watchMirror(ctx context.Context, load func() error) (s MirrorSample, err error) {
	g := t.gateway
	traffic := func() (up, down uint64, err error) {
		up, upErr := g.metric(ctx, `isergate_mirror_uploaded_bytes_total{mirror="`+mirrorName+`"}`)
		down, downErr := g.metric(ctx, `isergate_mirror_downloaded_bytes_total{mirror="`+mirrorName+`"}`)
		return up, down, errors.Join(upErr, downErr)
	}
	upBefore, downBefore, err := traffic()
	if err != nil {
		return s, err
	}
	done := make(chan struct{})
	var sampler errgroup.Group
	sampler.Go(func() error {
		for {
			v, err := g.client.Volume(ctx, storeVolume)
			if err != nil || len(v.Mirrors) == 0 {
				return errors.Join(errors.New("the volume reports no mirror"), err)
			}
			s.LagSeconds = max(s.LagSeconds, v.Mirrors[0].LagSeconds)
			select {
			case <-done:
				return nil
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
	if err = load(); err == nil {
		err = g.cli(ctx, "mirror", "wait", mirrorName)
	}
	close(done)
	if err := errors.Join(err, sampler.Wait()); err != nil {
		return s, err
	}
	up, down, err := traffic()
	s.UploadedBytes, s.DownloadedBytes = up-upBefore, down-downBefore
	return s, err
}

// mirrorTable gives the largest lag of all rounds, and the traffic of all rounds together.
func (r *Report) mirrorTable() table {
	t := table{{"Workload", "Depth", ours, "With", "p99", "Ratio", "Largest lag", "Downloaded"}}
	for _, l := range []load{mirroredLoad, steadyLoad} {
		for _, target := range mirrorTargets {
			s := r.find(l.mirrorID(target))
			if s == nil {
				continue
			}
			ratio, lag, downloaded := "-", "-", "-"
			if target != noMirror {
				ratio = s.spread(r.beside(s, noMirror))
			}
			if target == liveMirror {
				var all MirrorSample
				for _, x := range s.Samples {
					m := x.Mirror
					all = MirrorSample{max(all.LagSeconds, m.LagSeconds), all.UploadedBytes + m.UploadedBytes, all.DownloadedBytes + m.DownloadedBytes}
				}
				lag, downloaded = fmt.Sprintf("%.1f s", all.LagSeconds), fmt.Sprintf("%d of %d MB", all.DownloadedBytes/1e6, all.UploadedBytes/1e6)
			}
			t = append(t, s.row(target, micro(s.Median.P99), ratio, lag, downloaded))
		}
	}
	return t
}
