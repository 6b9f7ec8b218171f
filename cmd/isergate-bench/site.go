package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/objectstore/s3test"
)

const (
	dataLUN, commitLUN, firstSmallLUN = 1, 2, 3

	smallVolumes = 32 // of a site with three copies; together they are half as large as the data volume
	minJournal   = 128 << 20

	// grace is short, so that the bucket fits in memory. At 10 s or less, dead objects would
	// throttle writers, which they do not by default.
	grace = 11 * time.Second
)

// site is a running setup. Only one exists at a time, so none pays for another's background work.
type site struct {
	*harness
	setup
	cephConf  string // the file, if the site is Ceph
	nodes     []*gateway
	processes []*process
	portals   []string
	seed      uint64
	layout    layout
}

// layout is how the data volume was last written.
type layout int

const (
	sequential layout = iota
	scattered
	mixedLayout
)

// volume is one of a site's volumes.
type volume struct {
	lun, node  int
	size, data int64
}

// volumes returns the volumes in the order of their LUNs.
func (s *site) volumes() []volume {
	if s.o.Parts.Adapter {
		return []volume{{dataLUN, 0, s.o.Size, s.o.Size}}
	}
	all := []volume{{dataLUN, 0, s.o.Size, s.o.Size}, {commitLUN, 0, commitVolumeBytes, min(commitBytes, s.o.Size/8)}}
	for i := 0; i < cmp.Or(s.o.smallVolumes, smallVolumes) && s.copies > 1; i++ {
		data := s.o.Size / 2 / smallVolumes
		all = append(all, volume{firstSmallLUN + i, i % s.copies, s.o.Size, data})
	}
	return all
}

func (s *site) dataBytes() (sum int64) {
	for _, v := range s.volumes() {
		sum += v.data
	}
	return sum
}

// cacheBytes returns the size of each node's read cache.
func (s *site) cacheBytes() int64 {
	size := int64(float64(s.dataBytes()) / s.fill())
	return max(64, size>>20) << 20
}

// job returns a job without a workload, on the volumes that a mode uses. Its hosts log in hop nodes
// after each volume's owner.
func (s *site) job(m mode, hop int) job {
	volumes := s.volumes()
	switch m {
	case many:
		volumes = volumes[2:]
	case commit, besideBulk:
		volumes = volumes[1:2]
	default:
		volumes = volumes[:1]
	}
	s.seed++
	j := job{size: volumes[0].data, seed: s.seed, cephConf: s.cephConf}
	for _, v := range volumes {
		p := path{lun: v.lun}
		if s.peer == peerCeph {
			j.fio = s.o.Fio
		} else {
			p.portal = s.portals[(v.node+hop)%s.copies]
		}
		j.paths = append(j.paths, p)
	}
	return j
}

// start starts the servers, and creates the volumes.
func (s *site) start(ctx context.Context, store *s3test.Server) error {
	switch s.peer {
	case peerCeph:
		return s.startCeph(ctx)
	case peerTgt:
		t, err := s.newTgt(ctx, s.o.Size)
		if err == nil {
			s.processes, s.portals = []*process{t.process}, []string{t.portal}
		}
		return err
	}
	return s.startNodes(ctx, store)
}

// writeData writes all data once, which wraps the journal, and half of the small volumes' data again.
func (s *site) writeData(ctx context.Context) error {
	// Large writes would give tgt's file large pages, which slow its commits.
	j := s.job(commit, 0)
	j.workload = workload{pattern: bench.Write, block: 16 << 10, depth: 16}
	if _, err := j.run(ctx); err != nil {
		return err
	}
	if s.copies > 1 {
		j = s.job(many, 0)
		j.workload = workload{pattern: bench.Write, block: int(min(1<<20, j.size&-j.size)), depth: 4} // the block divides the size
		if _, err := j.run(ctx); err != nil {
			return err
		}
		if err := j.scattering(64<<10, j.size/2).complete(ctx); err != nil {
			return err
		}
	}
	return s.pass(ctx, bench.Write, 0, s.o.Size)
}

func (s *site) startNodes(ctx context.Context, store *s3test.Server) error {
	settings := fmt.Sprintf("  read_cache: %d\n", s.cacheBytes())
	if s.o.Journal < 1<<30 {
		settings += "  segment: 32MiB\n"
	}
	if s.fill() == tenthFill {
		settings += "  read_cache_memory: 16MiB\n"
	}
	settings += fmt.Sprintf("gc:\n  grace: %v\n", grace)
	if s.released {
		s.o.Isergate = s.o.Against
		s.report.Machine.Release = output(s.o.Against, "version")
	}
	return s.startGateways(ctx, store.URL("bench", "site"), settings, store.Env())
}

// startGateways starts the nodes, and creates the volumes. The arguments are those of newGateway.
func (s *site) startGateways(ctx context.Context, bucket, settings string, env []string) (err error) {
	ack := "local"
	if s.copies > 1 {
		ack = "quorum"
		s.nodes, err = s.newCluster(ctx, bucket, s.o.Journal, settings, env)
	} else {
		s.nodes = make([]*gateway, 1)
		s.nodes[0], err = s.newGateway(ctx, "node", bucket, s.o.Journal, settings, env)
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
	for _, v := range s.volumes() {
		request := api.CreateVolume{Name: volumeName(v.lun), SizeBytes: v.size, Ack: ack, Flush: ack, Target: targetName, LUN: &v.lun}
		if _, err := s.nodes[v.node].client.CreateVolume(ctx, request); err != nil {
			return fmt.Errorf("create volume %s: %w", request.Name, err)
		}
	}
	if s.copies == 1 {
		return nil
	}
	return s.place(ctx)
}

func volumeName(lun int) string { return fmt.Sprint("v", lun) }

// pass reads or writes a range of the data volume once.
func (s *site) pass(ctx context.Context, pattern bench.Pattern, offset, size int64) error {
	j := s.job(plain, 0)
	j.workload, j.offset, j.size = workload{pattern: pattern, block: 1 << 20, depth: 16}, offset, size
	if _, err := j.run(ctx); err != nil {
		return err
	}
	return s.quiesce(ctx, j)
}

// quiesce waits until the writes to a job's volumes are in the bucket and on the disk. Collection may continue.
func (s *site) quiesce(ctx context.Context, j job) error {
	if volumes := s.volumes(); s.nodes != nil {
		if err := forEach(ctx, len(j.paths), len(j.paths), func(ctx context.Context, i int) error {
			v := volumes[j.paths[i].lun-dataLUN]
			return s.nodes[v.node].drained(ctx, volumeName(v.lun))
		}); err != nil {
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
