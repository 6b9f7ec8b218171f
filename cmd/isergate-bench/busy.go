package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/iser/initiator/bench"
)

var (
	smallNeighbour = load{"4 KiB random write beside the next row", bench.RandWrite, 4 << 10, 1}
	bulkNeighbour  = load{"1 MiB sequential write to another volume", bench.Write, 1 << 20, 16}
	sustainedLoad  = load{"4 KiB random write, sustained", bench.RandWrite, 4 << 10, 32}
)

const (
	// sustainedTimes is the length of sustainedLoad in measurements: two minutes by default.
	sustainedTimes = 12
	// memoryDir keeps the S3 server's writes off the disk that is measured.
	memoryDir = "/dev/shm"
)

// busyRound measures the latency of writes on a busy node. The long sustained load runs in the
// first round only.
func (h *harness) busyRound(ctx context.Context, round int) error {
	err := h.withTier(ctx, round, (*tier).storeInMemory, (*tier).start, (*tier).startTgt, (*tier).neighbours)
	if err == nil && round == 0 && h.cases.MatchString(sustainedLoad.tierID(ours).String()) {
		err = h.withTier(ctx, round, (*tier).storeInMemory, (*tier).start, (*tier).sustained)
	}
	return err
}

func (t *tier) storeInMemory(context.Context) error {
	dir, err := os.MkdirTemp(memoryDir, filepath.Base(t.dir))
	if err != nil {
		return err
	}
	t.cleanup = append(t.cleanup, func() { os.RemoveAll(dir) })
	return os.Setenv("TMPDIR", dir)
}

// neighbours runs a small and a bulk writer at once, on two LUNs of each target.
func (t *tier) neighbours(ctx context.Context) error {
	second, err := t.gateway.create(ctx, "neighbour", t.o.Size, "local", 0)
	if err != nil {
		return err
	}
	bulk := map[*target]*target{t.volume: second}
	if t.local != nil {
		if err := t.tgt.admin(ctx, "--op", "update", "--mode", "logicalunit", "--tid", "1", "--lun", "1", "--params", writeThrough); err != nil {
			return err
		}
		bulk[t.local] = t.tgt.unit(1)
	}
	second.profile = nil // of the same process
	for _, u := range t.selected(smallNeighbour) {
		if err := errors.Join(t.fill(ctx, u, t.o.Size), t.fill(ctx, bulk[u], t.o.Size), syncFS(t.dir)); err != nil {
			return err
		}
		var small, large Sample
		var both errgroup.Group
		both.Go(func() (err error) { small, err = t.measure(ctx, u, smallNeighbour, classTier, t.number); return err })
		both.Go(func() (err error) {
			large, err = t.measure(ctx, bulk[u], bulkNeighbour, classTier, t.number)
			return err
		})
		if err := both.Wait(); err != nil {
			return err
		}
		t.record(t.number, smallNeighbour.tierID(u.name), small)
		t.record(t.number, bulkNeighbour.tierID(u.name), large)
	}
	return nil
}

// sustained measures the slowest write while uploads, map saves and collection run.
func (t *tier) sustained(ctx context.Context) error {
	if err := errors.Join(t.fill(ctx, t.volume, t.o.Size), syncFS(t.dir)); err != nil {
		return err
	}
	l := sustainedLoad
	r, err := t.bench(ctx, t.volume, bench.Options{Pattern: l.pattern, BlockSize: l.block, Depth: l.depth, Duration: sustainedTimes * t.o.Time})
	if err == nil {
		t.record(t.number, l.tierID(ours), benchSample(r, 0))
	}
	return err
}

func (r *Report) busyTable() table {
	t := table{{"Workload", "Depth", ours, "p99", "Slowest", peerTgt, "p99 of " + peerTgt, "Ratio"}}
	for _, l := range []load{smallNeighbour, bulkNeighbour, sustainedLoad} {
		if s := r.find(l.tierID(ours)); s != nil {
			tgt := r.beside(s, peerTgt)
			t = append(t, s.row(micro(s.Median.P99), micro(s.Median.Max), tgt.rate(), micro(tgt.Median.P99), s.spread(tgt)))
		}
	}
	return t
}
