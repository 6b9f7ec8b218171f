package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// workload is a row of the tables.
type workload struct {
	key, name    string
	pattern      bench.Pattern
	block, depth int
	mode         mode
	targets      []string // unless -targets is given
}

// mode is what a workload does besides its access pattern.
type mode int

const (
	plain      mode = iota
	firstRead       // reads newly written blocks, each at most once
	fromMemory      // rereads a quarter of the volume
	fromDisk        // keeps the target's files out of the page cache
	skewed          // sends nine in ten reads to a twentieth of the volume
	commit          // flushes after each write, on a second volume
	besideBulk      // commits while bulkNeighbour runs
)

// compared returns the targets of the main table, and more.
func compared(more ...string) []string {
	return append([]string{ours, release, peerTgt, oursByFio, tgtByFio}, more...)
}

// workloads run in this order, on the same data.
var workloads = []workload{
	{"read-first", "4 KiB first read", bench.RandRead, 4 << 10, 32, firstRead, compared()},
	{"read-memory", "4 KiB read from memory", bench.RandRead, 4 << 10, 32, fromMemory, compared(overISER, owner, forwarded)},
	{"read-1m", "1 MiB sequential read", bench.Read, 1 << 20, 4, plain, []string{fullCache}},
	{"read-skewed", "4 KiB skewed read", bench.RandRead, 4 << 10, 32, skewed, []string{fullCache}},
	{"read-disk", "4 KiB read from disk", bench.RandRead, 4 << 10, 32, fromDisk, compared()},
	{"commit-alone", "8 KiB commit", bench.Write, 8 << 10, 1, commit, compared()},
	{"write-4k", "4 KiB random write", bench.RandWrite, 4 << 10, 32, plain, compared(owner, forwarded)},
	{"mixed", "8 KiB 70/30 read/write", bench.RandRW, 8 << 10, 32, plain, compared()},
	{"write-64k", "64 KiB random write", bench.RandWrite, 64 << 10, 16, plain, compared()},
	{"commit-beside", "8 KiB commit beside a bulk writer", bench.Write, 8 << 10, 1, besideBulk, compared()},
	bulkNeighbour,
	{"write-1m", "1 MiB sequential write", bench.Write, 1 << 20, 16, plain, compared(compressible, fullCache)},
}

// bulkNeighbour has no key, because it runs only as part of a besideBulk workload.
var bulkNeighbour = workload{name: "That bulk writer, 1 MiB", pattern: bench.Write, block: 1 << 20, depth: 16}

// Commits go to the first commitBytes of a thin volume. fio's flush gives the volume's bytes as a
// 32-bit count of blocks, which is valid only if it wraps to 0.
const commitBytes, commitVolumeBytes = 32 << 20, 4 << 30

func (w workload) commits() bool { return w.mode == commit || w.mode == besideBulk }

// job is a workload on a range of a LUN.
type job struct {
	workload
	portal       string
	lun          uint16
	offset, size int64
	duration     time.Duration // 0: one pass
	seed         uint64
	iser         bool
	data         []byte // to take writes from; nil: random bytes
}

// run runs the job with isergate's initiator. A failed operation is an error.
func (j job) run(ctx context.Context) (*bench.Result, error) {
	o := bench.Options{Pattern: j.pattern, BlockSize: j.block, Depth: j.depth, Offset: uint64(j.offset), Size: uint64(j.size),
		Duration: j.duration, Grace: stopPatience, Seed: j.seed, Open: j.open, Force: true}
	if j.duration == 0 || j.mode == firstRead {
		o.Count = uint64(j.size) / uint64(j.block)
	}
	r, err := bench.Run(ctx, o)
	if err = cmp.Or(ctx.Err(), err); err == nil && r.Errors+r.Unfinished > 0 {
		err = fmt.Errorf("%d operations timed out and %d failed: %s", r.Unfinished, r.Errors, r.FirstError)
	}
	return r, err
}

// open logs in at the job's portal. Unlike bench.OpenLUN, it does not move to the volume's owner.
func (j job) open(ctx context.Context) (*bench.Opened, error) {
	o := initiator.Options{Portal: j.portal, InitiatorName: fmt.Sprint(initiatorName, j.lun), TargetName: targetName}
	if j.iser {
		if err := bench.Carry(&o, bench.ISER, false); err != nil {
			return nil, err
		}
		o.ISER.RegisterOnce = true
	}
	s, err := initiator.Dial(ctx, o)
	if err != nil {
		return nil, err
	}
	l, err := s.OpenLUN(ctx, j.lun)
	if err != nil {
		s.Close()
		return nil, err
	}
	u := &jobUnit{LUN: l, job: j}
	if j.mode == firstRead {
		u.order = rand.New(rand.NewPCG(j.seed, 0)).Perm(int(j.size) / j.block)
	}
	var buffers [][]byte
	return &bench.Opened{Unit: u, BlockSize: l.BlockSize, Blocks: l.Blocks,
		Buffer: func(n int) ([]byte, error) {
			b, err := s.Alloc(n)
			if err == nil {
				buffers = append(buffers, b)
			}
			return b, err
		},
		Close: func() {
			s.Close()
			for _, b := range buffers {
				s.Free(b)
			}
		},
	}, nil
}

// jobUnit applies a job's mode and data to the generated operations.
type jobUnit struct {
	*initiator.LUN
	job   job
	order []int // of first reads
	reads atomic.Int64
}

func (u *jobUnit) Read(ctx context.Context, lba uint64, p []byte) error {
	if u.job.mode == firstRead {
		lba = uint64(int(u.job.offset)+u.order[u.reads.Add(1)-1]*len(p)) / uint64(u.BlockSize)
	} else if u.job.mode == skewed && u.reads.Add(1)%10 > 0 {
		region := 1 << 20 / uint64(u.BlockSize)
		lba -= lba / region % 20 * region
	}
	return u.LUN.Read(ctx, lba, p)
}

func (u *jobUnit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	if data := u.job.data; data != nil {
		p = data[lba*uint64(u.BlockSize)%uint64(len(data)-len(p)):][:len(p)]
	}
	if err := u.LUN.Write(ctx, lba, p, fua); err != nil || !u.job.commits() {
		return err
	}
	return u.Flush(ctx)
}
