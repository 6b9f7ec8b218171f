package host

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	sampleInterval = 5 * time.Second
	sampleMaxAge   = 30 * time.Second
)

// Sampler measures the machine's disks, memory and CPU in the background, so that a hung disk
// blocks no reader. The zero value is ready for use.
type Sampler struct {
	latest atomic.Pointer[sample]
}

type sample struct {
	api.Resources
	taken time.Time
}

// Latest returns nil if there is no recent sample. Callers must not modify the result.
func (s *Sampler) Latest() *api.Resources {
	if last := s.latest.Load(); last != nil && time.Since(last.taken) < sampleMaxAge {
		return &last.Resources
	}
	return nil
}

// Schedule takes samples during a term, whose end then waits for a disk that hangs.
func (s *Sampler) Schedule(term *jobs.Term, c *config.Config) {
	m := machine{proc: procfs.DefaultMountPoint}
	s.schedule(term, func() api.Resources { return m.measure(c) })
}

func (s *Sampler) schedule(term *jobs.Term, measure func() api.Resources) {
	term.Add(nil, jobs.Job{Period: sampleInterval, Run: func(context.Context) error {
		s.latest.Store(&sample{measure(), time.Now()})
		return nil
	}})
}

// machine remembers the CPU seconds of the previous measurement.
type machine struct {
	proc       string
	busy, idle float64
}

// measure omits whatever it cannot read.
func (m *machine) measure(c *config.Config) api.Resources {
	r := api.Resources{Disks: diskSpace(c)}
	proc, err := procfs.NewFS(m.proc)
	if err != nil {
		return r
	}
	if info, err := proc.Meminfo(); err == nil && info.MemTotalBytes != nil && info.MemAvailableBytes != nil {
		r.MemoryBytes, r.MemoryAvailableBytes = int64(*info.MemTotalBytes), int64(*info.MemAvailableBytes)
	}
	if stat, err := proc.Stat(); err == nil {
		r.CPUs, r.CPUBusy = len(stat.CPU), m.busyShare(stat.CPUTotal)
	}
	return r
}

// busyShare returns nil on the first call, and if the counters have not advanced.
func (m *machine) busyShare(t procfs.CPUStat) *float64 {
	before := *m
	m.busy, m.idle = t.User+t.Nice+t.System+t.IRQ+t.SoftIRQ+t.Steal, t.Idle+t.Iowait
	busy, idle := max(0, m.busy-before.busy), max(0, m.idle-before.idle) // iowait can decrease
	if before.busy+before.idle == 0 || busy+idle == 0 {
		return nil
	}
	return new(busy / (busy + idle))
}

func diskSpace(c *config.Config) (disks []api.DiskSpace) {
	byDevice := map[uint64]int{} // the index in disks
	for _, d := range []struct{ holds, dir string }{{"data", ""}, {"journal", c.Cache.JournalDir}, {"read cache", c.Cache.ReadCacheDir}} {
		dir := cmp.Or(d.dir, c.DataDir)
		var file unix.Stat_t
		var fs unix.Statfs_t
		if unix.Stat(dir, &file) != nil || unix.Statfs(dir, &fs) != nil {
			continue
		}
		i, seen := byDevice[file.Dev]
		if !seen {
			i, byDevice[file.Dev] = len(disks), len(disks)
			disks = append(disks, api.DiskSpace{Path: dir, TotalBytes: int64(fs.Blocks) * fs.Bsize, FreeBytes: int64(fs.Bavail) * fs.Bsize})
		}
		disks[i].Holds = append(disks[i].Holds, d.holds)
	}
	return disks
}
