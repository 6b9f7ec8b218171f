package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/jobs"
)

// What the system lets the process have, against what it needs.

// otherFiles are descriptors beside those of the journal and of requests to the bucket: some 20 that are always open, the first hundred connections, and
// the first hundred tables of the maps, which hold some 400 MiB.
const otherFiles = 256

// NeededFiles is how many files a node opens, but for the connections beyond the first.
func NeededFiles(c *config.Config) uint64 {
	return 2*uint64(c.Cache.Journal/c.Cache.Segment) + uint64(c.Bucket.Requests) + otherFiles
}

// CheckFiles refuses a limit of open files under which the journal could not be used in full. The Go runtime has raised the soft limit
// to the hard one already.
func CheckFiles(c *config.Config, limit uint64) error {
	if need := NeededFiles(c); limit < need {
		return fmt.Errorf("the process may open %d files and needs %d, more for many initiators: 2 for each of the %d segments of the journal (cache.journal), %d for requests to the bucket (bucket.requests) and %d others: "+
			"raise its hard limit of open files (shell: ulimit -n, systemd: LimitNOFILE=, containers: --ulimit nofile=)",
			limit, need, c.Cache.Journal/c.Cache.Segment, c.Bucket.Requests, otherFiles)
	}
	return nil
}

// FileLimit is how many files the process may open.
func FileLimit() uint64 {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxUint64
	}
	return limit.Cur
}

// The portals leave descriptors for the bucket's requests, and at least minReserve more for the API,
// peers and volumes. A limit above NeededFiles adds a quarter of its surplus, up to maxReserve.
const minReserve, maxReserve = 64, 4096

// PortalFiles returns how many descriptors may be open before the portals refuse connections.
func PortalFiles(c *config.Config, limit uint64) uint64 {
	surplus := limit - min(limit, NeededFiles(c))
	reserve := uint64(c.Bucket.Requests) + min(minReserve+surplus/4, maxReserve)
	return limit - min(limit, reserve)
}

// Files are tried to be opened every filesPoll. That some can be opened again is announced when it was so for filesAfter: initiators that come and
// go at the limit do not fill the events.
const (
	filesPoll  = time.Second
	filesAfter = time.Minute
)

// fileWatch is what was announced of the process's descriptors.
type fileWatch struct {
	since time.Time // when none was found to be left; zero: there are some
	last  time.Time // when that was found last
}

// WatchFiles announces when the portals have no descriptors left, and when they have again.
func WatchFiles(term *jobs.Term, c *config.Config, log *events.Log) {
	var w fileWatch
	term.Tick(filesPoll, func(context.Context) { announceFiles(log, &w, probeFiles(PortalFiles(c, FileLimit())), time.Now()) })
}

var errOnlyReserve = fmt.Errorf("%w, except for a reserve", syscall.EMFILE)

// probeFiles opens several files at once, whose descriptors must be below limit. One would not do: a
// portal at the limit frees its spare descriptor while it waits for the next connection to refuse.
func probeFiles(limit uint64) error {
	for range 8 {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return err
		}
		defer f.Close()
		if uint64(f.Fd()) >= limit {
			return errOnlyReserve
		}
	}
	return nil
}

// announceFiles takes in how an attempt to open a file ended.
func announceFiles(log *events.Log, w *fileWatch, err error, now time.Time) {
	switch {
	case errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE):
		if w.since.IsZero() {
			w.since = now
			log.Emit("error", "files_used_up", uuid.Nil, fmt.Sprintf("file descriptors have run out (%v; the process may open %d): new logins are refused; once the reserve is used up too, "+
				"uploads wait and existing sessions are served until the journal is full: connect fewer initiators, or raise the limit of open files (systemd: LimitNOFILE=) and restart", err, FileLimit()))
		}
		w.last = now
	case !w.since.IsZero() && now.Sub(w.last) >= filesAfter:
		log.Emit("info", "files_available", uuid.Nil, fmt.Sprintf("files can be opened again; the shortage began at %s and lasted %s", w.since.UTC().Format(time.RFC3339), w.last.Sub(w.since).Round(time.Second)))
		*w = fileWatch{}
	}
}

// memoryLimit is what the process may have of memory in bytes, and who says so: its control groups, of version 1 or 2, or the machine, which has total.
// root is the file system.
func memoryLimit(root fs.FS, process string, total int64) (limit int64, by string) {
	limit, by = total, "the machine"
	text, err := fs.ReadFile(root, path.Join("proc", process, "cgroup"))
	if err != nil {
		return limit, by
	}
	for line := range strings.Lines(string(text)) {
		part := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3) // number, controllers, path: cgroups(7)
		if len(part) != 3 {
			continue
		}
		mount, file := "sys/fs/cgroup", "memory.max"
		switch {
		case part[0] == "0" && part[1] == "":
		case strings.Contains(","+part[1]+",", ",memory,"):
			mount, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
		default:
			continue
		}
		// Each group above limits it too. In a container the path may be that of the host, of which only the last group is there, as the root.
		for group := path.Clean("/" + part[2]); ; group = path.Dir(group) {
			name := path.Join(mount, group, file)
			if value, err := fs.ReadFile(root, name); err == nil {
				if n, err := strconv.ParseInt(strings.TrimSpace(string(value)), 10, 64); err == nil && n < limit { // "max" is no number
					limit, by = n, "/"+name
				}
			}
			if group == "/" {
				break
			}
		}
	}
	return limit, by
}

// MemoryLimit returns how much memory a process may use.
func MemoryLimit(pid int) units.Size {
	limit, _ := memoryLimit(os.DirFS("/"), strconv.Itoa(pid), machineMemory())
	return units.Size(limit)
}

// machineMemory is the memory of the machine in bytes.
func machineMemory() int64 {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return math.MaxInt64
	}
	return int64(info.Totalram) * int64(info.Unit)
}

// CheckMemory raises an event if the process may use less memory than is configured.
func CheckMemory(log *events.Log, configured units.Size) {
	limit, by := memoryLimit(os.DirFS("/"), "self", machineMemory())
	warnOfMemory(log, configured, limit, by)
}

// warnOfMemory begins or ends the fault of a limit below the configured memory.
func warnOfMemory(log *events.Log, configured units.Size, limit int64, by string) {
	if units.Size(limit) >= configured {
		log.End("memory_limit_low", uuid.Nil)
	} else if !slices.ContainsFunc(log.Faults(), func(f api.Fault) bool { return f.Type == "memory_limit_low" }) {
		log.Emit("warning", "memory_limit_low", uuid.Nil, fmt.Sprintf("%s gives the process %d MiB of memory, but the configuration needs %d MiB (memory): under load the kernel may kill it: raise the limit, or lower memory to fit (minimum 512MiB)",
			by, limit>>20, configured/units.MiB))
	}
}
