package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/internal/adaptertest"
)

const (
	// tgtISERPort is tgtd's default.
	tgtISERPort = 3260
	// minProcs gives Go's scheduler idle processors to wake, as it has on a server.
	minProcs = 4
)

// adapterSite is a running target of the adapter part. Each of its processes has loaded the stand-in.
type adapterSite struct {
	*site
	target  string
	storage storage
	library string // the stand-in
	cores   coreShares

	hosts    []adaptertest.Host // one in each process; only the first runs loads
	position int64              // in the order of a load; each window continues where the last one ended
}

// scale returns the memory that the data's size follows.
func (s *adapterSite) scale() int64 { return cmp.Or(s.o.scale, s.o.Memory) }

// start starts the target in h, and writes the data that the loads use.
func (s *adapterSite) start(ctx context.Context, h *harness, loads []adapterLoad) error {
	s.site = &site{harness: h, setup: setup{copies: 1}}
	if s.storage == threeInMemory {
		s.copies = 3
	}
	s.o.Size = 0
	for _, l := range loads {
		s.o.Size = max(s.o.Size, l.access.span(s.scale()))
	}
	if s.storage == onDisk && !isTgt(s.target) {
		s.o.Size += s.displacement()
	}
	if err := s.launcher.onThread(isolateThread); err != nil {
		return err
	}
	s.portalIP, s.launcher.prepare = adapterIP, s.loadStandIn
	start := s.startIsergate
	if isTgt(s.target) {
		start = s.startPeer
	}
	if err := start(ctx); err != nil {
		return err
	}
	if err := s.awaitStandIn(ctx); err != nil {
		return err
	}
	return s.fill(ctx)
}

// displacement is how much a node gets after the loads' data, to push that out of its write buffers.
// Those have a quarter of its memory.
func (s *adapterSite) displacement() int64 { return s.scale() / 2 }

// loadStandIn prepares the start of the site's next process.
func (s *adapterSite) loadStandIn(name string, cmd *exec.Cmd) error {
	cores := s.cores.of(len(s.hosts), s.copies)
	host := adaptertest.Host{Socket: filepath.Join(s.dir, name+".sock"), Target: targetName}
	s.hosts = append(s.hosts, host)
	cmd.Env = append(cmd.Environ(), adaptertest.Env(host.Socket, s.cores.adapter)...)
	if isTgt(s.target) {
		cmd.Env = append(cmd.Env, "LD_PRELOAD="+s.library)
	} else {
		cmd.Env = append(cmd.Env, "LD_LIBRARY_PATH="+filepath.Dir(s.library), fmt.Sprint("GOMAXPROCS=", max(minProcs, len(cores))))
	}
	return pinThread(cores)
}

func (s *adapterSite) startPeer(ctx context.Context) error {
	t, err := s.startTgt("iser", "--iser", "pool_sz_mb=128,buf_sz_kb=1024")
	if err != nil {
		return err
	}
	s.processes, s.hosts[0].Port = []*process{t.process}, tgtISERPort
	layout := tgtLayout{"rdwr", []sessionValue{{"ImmediateData", "Yes"}}, []int64{s.o.Size}}
	if s.target == peerTgtAIO {
		layout.store = "aio"
	}
	return t.configure(ctx, layout)
}

func (s *adapterSite) startIsergate(ctx context.Context) error {
	if s.target == release {
		s.o.Isergate = s.o.Against
		s.report.Machine.Release = output(s.o.Against, "version")
	}
	bucket, err := os.MkdirTemp(memoryDir, "isb-bucket-")
	if err != nil {
		return err
	}
	s.cleanup = append(s.cleanup, func() { os.RemoveAll(bucket) })
	cache := 2*s.o.Size + s.o.Journal
	settings := fmt.Sprintf("  read_cache: %d\n  segment: 32MiB\nmemory: %d\ngc:\n  manual: true\n", cache, s.o.Memory)
	if err := s.startGateways(ctx, "file://"+bucket, settings, nil); err != nil {
		return err
	}
	portal, err := netip.ParseAddrPort(s.nodes[0].portal)
	s.hosts[0].Port = int(portal.Port())
	return err
}

func (s *adapterSite) awaitStandIn(ctx context.Context) error {
	var last error
	err := poll(ctx, startPatience, func() (bool, error) {
		_, last = s.usage(ctx)
		return last == nil, s.ended()
	})
	return errors.Join(err, last)
}

// ended is an error if a process of the site is gone.
func (s *adapterSite) ended() (err error) {
	for _, p := range s.processes {
		err = errors.Join(err, p.ended())
	}
	return err
}

// fill writes the volume. Before loads of writes it repeats that, so that a node's buffers and journal have wrapped.
func (s *adapterSite) fill(ctx context.Context) error {
	bytes := s.o.Size
	if s.storage != onDisk && s.nodes != nil {
		bytes += s.displacement()
	}
	load := sequentialPass(s.o.Size)
	load.Writes, load.Count = true, bytes/load.Bytes
	if _, err := s.run(ctx, load); err != nil {
		return err
	}
	if err := s.drain(ctx); err != nil {
		return err
	}
	return s.evict()
}

// sequentialPass reads the first bytes of the volume once.
func sequentialPass(span int64) adaptertest.Load {
	const block = 1 << 20
	return adaptertest.Load{Bytes: block, Depth: 8, Span: span, Count: span / block, Duration: waitPatience}
}

// run runs a load, and verifies what it reads.
func (s *adapterSite) run(ctx context.Context, load adaptertest.Load) (adaptertest.Result, error) {
	result, err := s.hosts[0].Run(ctx, load)
	if err != nil && ctx.Err() == nil {
		select {
		case <-s.processes[0].done: // its log says why
		case <-time.After(100 * time.Millisecond):
		}
		err = errors.Join(err, s.ended())
	}
	return result, err
}

// drain waits until the writes are in the bucket and on the disk, and the servers are at rest.
func (s *adapterSite) drain(ctx context.Context) error {
	if err := s.quiesce(ctx, job{paths: []path{{lun: dataLUN}}}); err != nil {
		return err
	}
	return s.rest(ctx)
}

// usage sums what the processes have used without the stand-in's threads.
func (s *adapterSite) usage(ctx context.Context) (sum adaptertest.Result, _ error) {
	for _, host := range s.hosts {
		used, err := host.Run(ctx, adaptertest.Load{})
		if err != nil {
			return sum, err
		}
		sum.CPU += used.CPU
		sum.Switches += used.Switches
	}
	return sum, nil
}
