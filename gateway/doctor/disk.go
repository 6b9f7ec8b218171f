package doctor

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
	"github.com/isergate/isergate/gateway/units"
)

const (
	syncSamples = 50
	slowSync    = 10 * time.Millisecond
	// reserve is what the journal leaves free for the maps. Below minFree the maps stop growing,
	// and journal space is no longer reclaimed.
	reserve = 768 * units.MiB
	minFree = 512 * units.MiB
)

func checkDisks(ctx context.Context, c *config.Config) []Finding {
	done := make(chan []Finding, 1)
	go func() { done <- examineDisks(c) }() // a hung disk cannot be interrupted
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	select {
	case found := <-done:
		return found
	case <-ctx.Done():
		return []Finding{{"disks", Failed, fmt.Sprintf("no answer within %v", Timeout), "look for I/O errors in the kernel log"}}
	}
}

func examineDisks(c *config.Config) []Finding {
	report, err := disks.Check(c)
	if err != nil {
		return []Finding{{"disks", Failed, err.Error(), "correct this before starting the gateway"}}
	}
	found := CheckSpace(c)
	if !report.JournalInMemory {
		found = append(found, checkSync(disks.ExistingParent(cmp.Or(c.Cache.JournalDir, c.DataDir))))
	}
	for _, w := range report.Warnings {
		found = append(found, Finding{"disks", Warning, w.Text, w.Remedy})
	}
	return append(found, UnmovedJournal(c)...)
}

// UnmovedJournal warns if a loaded configuration changes cache.journal_dir without effect. Run includes it.
func UnmovedJournal(c *config.Config) (found []Finding) {
	for _, text := range c.Warnings() {
		if strings.HasPrefix(text, "cache.journal_dir:") {
			found = append(found, Finding{"disks", Warning, text, "the gateway starts anyway; correct this at its next stop"})
		}
	}
	return found
}

// CheckSpace compares each file system's free space with what the cache has yet to allocate there.
func CheckSpace(c *config.Config) (found []Finding) {
	journal, reads := cmp.Or(c.Cache.JournalDir, c.DataDir), cmp.Or(c.Cache.ReadCacheDir, c.DataDir)
	growth := map[uint64]units.Size{}
	forJournal, forReads := c.Cache.Journal-disks.Used(filepath.Join(journal, "journal")), c.Cache.ReadCache-disks.Used(filepath.Join(reads, "readcache"))
	if journal == reads {
		forReads += min(0, forJournal) // the cache keeps segments in the journal's directory
	}
	growth[disks.Device(journal)] += max(0, forJournal)
	growth[disks.Device(reads)] += max(0, forReads)
	seen := map[uint64]bool{}
	for _, dir := range []string{c.DataDir, journal, reads} {
		dev := disks.Device(dir)
		if seen[dev] {
			continue
		}
		seen[dev] = true
		bytes, err := vfs.OS().Free(disks.ExistingParent(dir))
		free, need := units.Size(bytes), growth[dev]+reserve
		f := Finding{"disk space", OK, fmt.Sprintf("%s: %s free, %s needed", dir, free.Human(), need.Human()), ""}
		switch {
		case err != nil:
			f.Result, f.Detail, f.Remedy = Failed, err.Error(), "run as root or as the gateway's user"
		case dir == c.DataDir && free < minFree:
			f.Result, f.Remedy = Failed, "free some space: writes stop once the journal is full"
		case free < need:
			f.Result, f.Remedy = Warning, "free some space, or lower cache.journal or cache.read_cache"
		}
		found = append(found, f)
	}
	return found
}

func checkSync(dir string) Finding {
	times, err := timeSyncs(dir)
	if err != nil {
		return Finding{"disk sync", Failed, err.Error(), "run as root or as the gateway's user, and check that the disk is writable"}
	}
	return judgeSyncs(dir, times)
}

func judgeSyncs(dir string, times []time.Duration) Finding {
	slices.Sort(times)
	median := times[len(times)/2]
	f := Finding{"disk sync", OK, fmt.Sprintf("%s: median %v, maximum %v", dir, median, slices.Max(times)), ""}
	if median > slowSync {
		f.Result, f.Remedy = Warning, "every durable write waits this long: set cache.journal_dir to an SSD with power-loss protection"
	}
	return f
}

// timeSyncs overwrites and syncs a 4 KiB block, as the journal does, for up to a second.
func timeSyncs(dir string) (times []time.Duration, err error) {
	f, err := os.CreateTemp(dir, ".doctor-")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := os.Remove(f.Name()); err != nil {
		return nil, err
	}
	block := make([]byte, 4096)
	for begin := time.Now(); len(times) < 2 || len(times) <= syncSamples && time.Since(begin) < time.Second; {
		block[0]++
		start := time.Now()
		if _, err := f.WriteAt(block, 0); err != nil {
			return nil, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return nil, fmt.Errorf("sync in %s: %w", dir, err)
		}
		times = append(times, time.Since(start).Round(time.Microsecond))
	}
	return times[1:], nil // the first write allocates the block
}
