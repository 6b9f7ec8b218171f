package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

// Names of targets.
const (
	ours         = "isergate"
	release      = "release"
	peerTgt      = "tgt"
	oursByFio    = "fio"
	tgtByFio     = "tgt-fio"
	overISER     = "iser"
	compressible = "compressible"
	fullCache    = "full-cache"
	owner        = "owner"
	forwarded    = "forwarded"
)

// target is a way to use a site.
type target struct {
	name, label string
	baseline    string // the target that its rate is divided by
	node        int
	iser, fio   bool
}

// setup describes the servers of a site.
type setup struct {
	nodes      int // 0: tgt
	released   bool
	smallCache bool
	targets    []target
}

// mainSetups start anew for each round, so that they take turns.
var mainSetups = []setup{
	{nodes: 1, targets: []target{{name: ours}, {name: oursByFio, fio: true},
		{name: overISER, label: "Software iSER, against TCP", baseline: ours, iser: true},
		{name: compressible, label: "Compressible data, against random", baseline: ours}}},
	{targets: []target{{name: peerTgt}, {name: tgtByFio, fio: true}}},
	{nodes: 1, released: true, targets: []target{{name: release},
		{name: "release-iser", label: "Last release: software iSER, against TCP", baseline: release, iser: true}}},
}

// sideSetups start once, with half of the journal and data.
var sideSetups = []setup{
	{nodes: 3, targets: []target{{name: owner, label: "Three nodes, against one", baseline: ours},
		{name: forwarded, label: "Forwarded, against the owner", baseline: owner, node: 1}}},
	{nodes: 1, smallCache: true, targets: []target{{name: fullCache, label: "Full cache", baseline: ours}}},
	{nodes: 3, released: true, targets: []target{{name: "release-owner", label: "Last release: three nodes, against one", baseline: release},
		{name: "release-forwarded", label: "Last release: forwarded, against the owner", baseline: "release-owner", node: 1}}},
}

func allTargets() (all []target) {
	for _, s := range slices.Concat(mainSetups, sideSetups) {
		all = append(all, s.targets...)
	}
	return all
}

const (
	dataLUN, commitLUN = 1, 2
	minJournal         = 128 << 20

	// grace is short, so that the bucket fits in memory. At 10 s or less, dead objects would
	// throttle writers, which they do not by default.
	grace = 11 * time.Second
)

// site is a running setup. Only one exists at a time, so none pays for another's background work.
type site struct {
	*harness
	nodes     []*gateway
	processes []*process
	portals   []string
	seed      uint64
	unread    bool // nothing has happened since the fill
}

// start starts the servers and fills their volumes, which wraps the journal.
func (s *site) start(ctx context.Context, c setup, store *s3test.Server) error {
	if c.nodes == 0 {
		t, err := s.newTgt(ctx, s.o.Size)
		if err != nil {
			return err
		}
		s.processes, s.portals = []*process{t.process}, []string{t.portal}
	} else if err := s.startNodes(ctx, c, store); err != nil {
		return err
	}
	// Large writes would give tgt's file large pages, which slow its commits.
	small := job{workload: workload{pattern: bench.Write, block: 16 << 10, depth: 16}, portal: s.portals[0], lun: commitLUN, size: commitBytes}
	if _, err := small.run(ctx); err != nil {
		return err
	}
	s.unread = true
	return s.pass(ctx, bench.Write, 0, s.o.Size)
}

func (s *site) startNodes(ctx context.Context, c setup, store *s3test.Server) (err error) {
	cache := s.o.Size + s.o.Journal
	if c.smallCache {
		cache = max(64, s.o.Size/10>>20) << 20
	}
	settings := fmt.Sprintf("  read_cache: %d\n", cache)
	if s.o.Journal < 1<<30 {
		settings += "  segment: 32MiB\n"
	}
	if c.smallCache {
		settings += "  read_cache_memory: 16MiB\n"
	}
	settings += fmt.Sprintf("gc:\n  grace: %v\n", grace)
	if c.released {
		s.o.Isergate = s.o.Against
	}
	bucket, ack := store.URL("bench", "site"), "local"
	if c.nodes > 1 {
		ack = "quorum"
		s.nodes, err = s.newCluster(ctx, bucket, s.o.Journal, settings, store.Env())
	} else {
		s.nodes = make([]*gateway, 1)
		s.nodes[0], err = s.newGateway(ctx, "node", bucket, s.o.Journal, settings, store.Env())
	}
	if err != nil {
		return err
	}
	for _, g := range s.nodes {
		s.processes, s.portals = append(s.processes, g.process), append(s.portals, g.portal)
		if err := g.prepared(ctx); err != nil {
			return err
		}
	}
	for i, size := range []int64{s.o.Size, commitVolumeBytes} {
		lun := dataLUN + i
		v, err := s.nodes[0].client.CreateVolume(ctx, api.CreateVolume{Name: volumeName(lun), SizeBytes: size, Ack: ack, Flush: ack, Target: targetName, LUN: &lun})
		if err == nil && c.nodes > 1 {
			err = s.nodes[0].replicated(ctx, v.Name, c.nodes)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func volumeName(lun int) string { return fmt.Sprint("v", lun) }

// pass reads or writes a range of the data volume once.
func (s *site) pass(ctx context.Context, pattern bench.Pattern, offset, size int64) error {
	j := job{workload: workload{pattern: pattern, block: 1 << 20, depth: 16}, portal: s.portals[0], lun: dataLUN, offset: offset, size: size}
	if _, err := j.run(ctx); err != nil {
		return err
	}
	return s.quiesce(ctx)
}

// quiesce waits until all writes are in the bucket and on the disk. Collection may continue.
func (s *site) quiesce(ctx context.Context) error {
	for lun := dataLUN; lun <= commitLUN && s.nodes != nil; lun++ {
		if err := s.nodes[0].drained(ctx, volumeName(lun)); err != nil {
			return err
		}
	}
	return s.eachFile(unix.Fdatasync)
}

// evict removes the clean pages of the site's files from the page cache.
func (s *site) evict() error {
	return s.eachFile(func(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) })
}

// eachFile calls do for the site's files, except those that vanish meanwhile.
func (s *site) eachFile(do func(fd int) error) error {
	return filepath.WalkDir(s.dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var fd int
			if fd, err = unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
				err = errors.Join(do(fd), unix.Close(fd))
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

// checkOwner fails if the first node of a cluster has lost the data volume.
func (s *site) checkOwner(ctx context.Context) error {
	if len(s.nodes) < 2 {
		return nil
	}
	status, err := s.nodes[0].client.Status(ctx)
	if err != nil {
		return err
	}
	v, err := s.nodes[0].client.Volume(ctx, volumeName(dataLUN))
	if err == nil && v.Owner != status.Node {
		err = errors.New("the volume changed owners: repeat the run on an idle machine")
	}
	return err
}
