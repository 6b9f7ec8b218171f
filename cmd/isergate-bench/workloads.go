package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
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
	targets      []string // of a default run
	onRequest    []string // if -targets names them, or -cases selects a workload that has no others
}

// mode is what a workload does besides its access pattern.
type mode int

const (
	plain         mode = iota
	firstRead          // reads newly written blocks, each at most once
	fromMemory         // rereads a quarter of the volume
	fromDisk           // keeps the target's files out of the page cache
	skewed             // sends nine in ten reads to a twentieth of the volume
	commit             // flushes after each write, on a second volume
	besideBulk         // commits while bulkNeighbour runs
	many               // uses all small volumes at once, each at the full depth
	onePass            // overwrites the aged volume once, which undoes the ageing
	rewrite            // overwrites data that was written in order
	pause              // measures one of faults
	quietFailover      // reads the volume after slow overwrites and a failover
	busyFailover       // does so after overwrites at top speed
	onAdapter          // is one of adapterLoads
)

// Targets that are compared with each other.
var (
	threeCopies = []string{owner, peerCeph, releaseOwner}
	transports  = []string{ownerISER, ownerOwnClient, releaseOwnerISER}
	failovers   = []string{failover, releaseFailover}
	oneCopy     = []string{ours, release, peerTgt}
)

func with(targets []string, more ...string) []string { return slices.Concat(targets, more) }

// workloads run in this order, on the same data. Sequential writes come late, because the data has to
// be aged again after them.
var workloads = []workload{
	{"read-memory", "4 KiB read from memory", bench.RandRead, 4 << 10, 32, fromMemory, with(threeCopies, transports...), with(oneCopy, ownClient, overISER, forwarded)},
	{"read-1m", "1 MiB sequential read", bench.Read, 1 << 20, 4, plain, nil, []string{fullCache}},
	{"read-skewed", "4 KiB skewed read", bench.RandRead, 4 << 10, 32, skewed, []string{tenth, releaseTenth, peerCeph}, []string{fullCache}},
	{"read-disk", "4 KiB read from disk", bench.RandRead, 4 << 10, 32, fromDisk, nil, oneCopy},
	{"commit-alone", "8 KiB commit", bench.Write, 8 << 10, 1, commit, with(threeCopies, transports...), oneCopy},
	{"write-4k", "4 KiB random write", bench.RandWrite, 4 << 10, 32, plain, threeCopies, with(oneCopy, forwarded)},
	{"write-many", "4 KiB random write, 32 volumes", bench.RandWrite, 4 << 10, 2, many, threeCopies, nil},
	{"mixed", "8 KiB 70/30 read/write", bench.RandRW, 8 << 10, 32, plain, threeCopies, oneCopy},
	{"write-64k", "64 KiB random write", bench.RandWrite, 64 << 10, 16, plain, threeCopies, oneCopy},
	{"commit-beside", "8 KiB commit beside a bulk writer", bench.Write, 8 << 10, 1, besideBulk, nil, oneCopy},
	bulkNeighbour,
	{"write-1m", "1 MiB sequential write", bench.Write, 1 << 20, 16, onePass, with(threeCopies, roomy, releaseRoomy, tenth, releaseTenth), with(oneCopy, ownClient, compressible, fullCache)},
	{"stream-1m", "1 MiB sequential rewrite", bench.Write, 1 << 20, 16, rewrite, transports, nil},
	{"read-first", "4 KiB first read", bench.RandRead, 4 << 10, 32, firstRead, nil, oneCopy},
	{key: "pause-frozen", name: "A follower freezes", mode: pause, onRequest: []string{owner}},
	{key: "pause-frozen-leader", name: "The leader freezes", mode: pause, onRequest: []string{owner}},
	{key: "pause-killed", name: "A follower is killed", mode: pause, onRequest: []string{owner}},
	{key: "pause-killed-leader", name: "The leader is killed", mode: pause, onRequest: []string{owner}},
	{key: "pause-restarted", name: "A follower is killed and restarts", mode: pause, onRequest: []string{owner}},
	{"failover-quiet", "A quiet site", bench.Read, 1 << 20, 4, quietFailover, failovers, nil},
	{"failover-busy", "A busy site", bench.Read, 1 << 20, 4, busyFailover, failovers, nil},
}

// bulkNeighbour has no key, because it runs only as part of a besideBulk workload.
var bulkNeighbour = workload{name: "That bulk writer, 1 MiB", pattern: bench.Write, block: 1 << 20, depth: 16}

// Commits go to the first commitBytes of a thin volume. fio's flush gives the volume's bytes as a
// 32-bit count of blocks, which is valid only if it wraps to 0.
const commitBytes, commitVolumeBytes = 32 << 20, 4 << 30

// published returns the targets on which the manual reports the workload.
func (w workload) published() []string {
	targets := with(w.targets)
	for _, name := range w.onRequest {
		if w.mode == pause || slices.Contains(oneCopy, name) {
			targets = append(targets, name)
		}
	}
	return targets
}

func (w workload) commits() bool { return w.mode == commit || w.mode == besideBulk }

func (w workload) large() bool { return w.block >= 64<<10 }

func (w workload) failsOver() bool { return w.mode == quietFailover || w.mode == busyFailover }

// timed reports whether the workload's figure is its rate.
func (w workload) timed() bool { return w.mode != pause && !w.failsOver() }

// endsByItself reports whether the workload uses up the state that it measures, and so cannot become steady.
func (w workload) endsByItself() bool { return w.mode == onePass || w.mode == firstRead }

// leavesSparseObjects reports whether an idle cycle of collection may have to compact after the writes.
// The others replace whole objects, which only have to be deleted.
func (w workload) leavesSparseObjects() bool {
	return w.mode != commit && w.mode != onePass && w.mode != rewrite
}

// fits reports whether the workload is possible on a target.
func (w workload) fits(c setup, t target) bool {
	switch w.mode {
	case many:
		return c.copies > 1
	case pause:
		return t.name == owner || t.name == releaseOwner
	case quietFailover, busyFailover:
		return slices.Contains(failovers, t.name)
	}
	return w.key != ""
}

// path is a host's way to a volume.
type path struct {
	portal string // empty for Ceph
	lun    int
}

// job is a workload on the same range of one or more volumes.
type job struct {
	workload
	paths        []path
	offset, size int64
	duration     time.Duration // 0: until amount is reached
	amount       int64         // bytes for each volume; 0: one pass
	fio          string        // the binary; empty: isergate's initiator
	cephConf     string
	seed         uint64
	iser         bool
	data         []byte        // to take writes from; nil: random bytes
	pause        time.Duration // after each write; not with fio
	recorder     *recorder     // nil unless the job runs until it is steady
}

// complete runs a job whose result is not needed.
func (j job) complete(ctx context.Context) error {
	_, err := j.run(ctx)
	return err
}

// run runs the job. A failed operation is an error.
func (j job) run(ctx context.Context) (*bench.Result, error) {
	if j.fio != "" {
		return j.runFio(ctx)
	}
	if j.pattern != bench.Write || len(j.paths) == 1 {
		return j.runSessions(ctx, j.paths)
	}
	// The sessions of one run would share their position. Only the fill comes here, and needs no result.
	return nil, forEach(ctx, len(j.paths), 4, func(ctx context.Context, i int) error {
		_, err := j.runSessions(ctx, j.paths[i:i+1])
		return err
	})
}

// runSessions runs the job with isergate's initiator, in one session for each path.
func (j job) runSessions(ctx context.Context, paths []path) (*bench.Result, error) {
	var opened atomic.Int64
	o := bench.Options{Pattern: j.pattern, BlockSize: j.block, Depth: j.depth, Offset: uint64(j.offset), Size: uint64(j.size),
		Sessions: len(paths), Duration: j.duration, Grace: waitPatience, Seed: j.seed, Force: true,
		Open: func(ctx context.Context) (*bench.Opened, error) { return j.open(ctx, paths[opened.Add(1)-1]) }}
	if j.duration == 0 || j.mode == firstRead {
		o.Count = uint64(cmp.Or(j.amount, j.size)) / uint64(j.block) * uint64(len(paths))
	}
	r, err := bench.Run(ctx, o)
	if err == nil && recorded(ctx) {
		r.Unfinished = 0 // the recorder has interrupted them
	} else {
		err = cmp.Or(ctx.Err(), err)
	}
	if err == nil && r.Errors+r.Unfinished > 0 {
		err = fmt.Errorf("%d operations timed out and %d failed: %s", r.Unfinished, r.Errors, r.FirstError)
	}
	return r, err
}

// open logs in at the path's portal. Unlike bench.OpenLUN, it does not move to the volume's owner.
func (j job) open(ctx context.Context, p path) (*bench.Opened, error) {
	o := initiator.Options{Portal: p.portal, InitiatorName: fmt.Sprint(initiatorName, p.lun), TargetName: targetName}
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
	l, err := s.OpenLUN(ctx, uint16(p.lun))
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
	began := time.Now()
	return u.record(began, u.LUN.Read(ctx, lba, p))
}

func (u *jobUnit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	if data := u.job.data; data != nil {
		p = data[lba*uint64(u.BlockSize)%uint64(len(data)-len(p)):][:len(p)]
	}
	began := time.Now()
	err := u.LUN.Write(ctx, lba, p, fua)
	if err == nil && u.job.commits() {
		err = u.Flush(ctx)
	}
	time.Sleep(u.job.pause)
	return u.record(began, err)
}

// record passes a successful operation to the job's recorder, and returns err.
func (u *jobUnit) record(began time.Time, err error) error {
	if err == nil && u.job.recorder != nil {
		u.job.recorder.add(time.Since(began))
	}
	return err
}
