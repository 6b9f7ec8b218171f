package main

import (
	"time"

	"github.com/isergate/isergate/internal/adaptertest"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// This file lists what the adapter part measures.

const peerTgtAIO = "tgt-aio"

// adapterTargets run in this order in the first round. tgt uses its threads unless it is tgt-aio.
var adapterTargets = []string{peerTgtAIO, peerTgt, ours, release}

// The range of -memory: the least that a node accepts, and a quarter of the stand-in's largest LUN.
const minMemory, maxMemory = 512 << 20, 16 << 30

// hostTurn is the time from a response to the host's next command.
const hostTurn = 10 * time.Microsecond

// access is which data a load uses, and where the target has that data.
type access int

const (
	hotReads     access = iota // fit a node's own memory cache
	idleSession                // sends no commands
	cachedReads                // fit the page cache, but not a node's own cache
	diskReads                  // are in no memory
	skewedReads                // cover four times the memory
	localWrites                // go to files in memory
	quorumWrites               // do so on three nodes
)

// span returns how much data the loads use, from the volume's start. A node's own cache has an eighth of memory.
func (a access) span(memory int64) int64 {
	switch a {
	case cachedReads:
		return memory / 2
	case diskReads:
		return 2 * memory
	case skewedReads:
		return 4 * memory
	case localWrites:
		return memory / 4
	}
	return memory / 16
}

func (a access) order() adaptertest.Order {
	switch a {
	case hotReads, cachedReads:
		return adaptertest.Random
	case skewedReads:
		return adaptertest.Skewed
	}
	return adaptertest.Shuffled
}

// figure is a column of a sample. All but the rate are costs.
type figure struct {
	name  string
	field func(Sample) float64
}

var (
	cpuFigure      = figure{"CPU, µs", cpuPerOp}
	latencyFigure  = figure{"Latency, µs", p50}
	switchesFigure = figure{"Thread switches", switchesPerOp}
	idleFigure     = figure{"CPU, µs per second", cpuPerOp}
)

// adapterLoad is a workload of the adapter part.
type adapterLoad struct {
	workload
	access  access
	turn    time.Duration
	flushes bool
	costs   []figure
}

func newAdapterLoad(key, name string, a access, block, depth int, costs ...figure) adapterLoad {
	w := workload{key: key, name: name, pattern: bench.RandRead, block: block, depth: depth, mode: onAdapter}
	if a == localWrites || a == quorumWrites {
		w.pattern = bench.RandWrite
	}
	return adapterLoad{workload: w, access: a, turn: hostTurn, costs: costs}
}

func (l adapterLoad) every(turn time.Duration) adapterLoad {
	l.turn = turn
	return l
}

func (l adapterLoad) inOrder() adapterLoad {
	l.pattern = bench.Write
	return l
}

func (l adapterLoad) flushed() adapterLoad {
	l.flushes = true
	return l
}

// adapterLoads run in this order. Those of the same site use the same data.
var adapterLoads = []adapterLoad{
	newAdapterLoad("hot-4k", "4 KiB hot read", hotReads, 4<<10, 32, cpuFigure),
	newAdapterLoad("hot-128k", "128 KiB hot read", hotReads, 128<<10, 16, cpuFigure),
	newAdapterLoad("hot-1m", "1 MiB hot read", hotReads, 1<<20, 8, cpuFigure),
	newAdapterLoad("hot-latency", "4 KiB hot read", hotReads, 4<<10, 1, latencyFigure),
	newAdapterLoad("lone", "Lone 4 KiB hot read", hotReads, 4<<10, 1, cpuFigure, switchesFigure).every(time.Millisecond),
	newAdapterLoad("idle", "Idle session", idleSession, 4<<10, 0, idleFigure),
	newAdapterLoad("cached-4k", "4 KiB read that fits the page cache", cachedReads, 4<<10, 32, cpuFigure),
	newAdapterLoad("cached-128k", "128 KiB read that fits the page cache", cachedReads, 128<<10, 16, cpuFigure),
	newAdapterLoad("disk-4k", "4 KiB read from disk", diskReads, 4<<10, 32, cpuFigure),
	newAdapterLoad("disk-128k", "128 KiB read from disk", diskReads, 128<<10, 16, cpuFigure),
	newAdapterLoad("skewed", "4 KiB skewed read", skewedReads, 4<<10, 32, cpuFigure),
	newAdapterLoad("commit", "8 KiB commit", localWrites, 8<<10, 1, latencyFigure, cpuFigure).inOrder(),
	newAdapterLoad("commit-flush", "8 KiB commit and flush", localWrites, 8<<10, 1, latencyFigure).inOrder().flushed(),
	newAdapterLoad("write-1m", "1 MiB sequential write", localWrites, 1<<20, 8, cpuFigure).inOrder(),
	newAdapterLoad("write-128k", "128 KiB random write", localWrites, 128<<10, 16, cpuFigure),
	newAdapterLoad("write-4k", "4 KiB random write", localWrites, 4<<10, 32, cpuFigure),
	newAdapterLoad("quorum", "8 KiB commit at `quorum`", quorumWrites, 8<<10, 1, cpuFigure, latencyFigure).inOrder(),
}

func adapterKeys() (keys []string) {
	for _, l := range adapterLoads {
		keys = append(keys, l.key)
	}
	return keys
}

// hasRate reports whether the target, and not the host, sets the load's pace.
func (l adapterLoad) hasRate() bool { return l.depth > 0 && l.turn == hostTurn }

// storage is where a site of the adapter part keeps its files.
type storage int

const (
	onDisk storage = iota
	inMemory
	threeInMemory
)

// storage returns the site that runs the load on a target.
func (l adapterLoad) storage(target string) storage {
	switch {
	case l.access == quorumWrites:
		return threeInMemory
	case l.access == localWrites:
		return inMemory
	case l.access == hotReads && target == peerTgtAIO: // aio bypasses the page cache of a disk
		return inMemory
	}
	return onDisk
}

func isTgt(target string) bool { return target == peerTgt || target == peerTgtAIO }
