// Package verbs is the RDMA provider for RoCE, InfiniBand and iWARP adapters. It needs cgo and the
// build tag "verbs", and loads libibverbs and librdmacm on first use. Other builds can only list links.
package verbs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/isergate/isergate/iser/rdma"
)

var (
	// ErrNotBuilt is returned by builds without the tag "verbs".
	ErrNotBuilt = errors.New(`this build does not support RDMA adapters: install the amd64 deb or rpm, or build with "make build-verbs"`)
	// ErrNoLibraries is returned if rdma-core is not installed.
	ErrNoLibraries = errors.New("cannot load rdma-core")
	// ErrNoDevice is returned for an address that no RDMA adapter serves.
	ErrNoDevice = errors.New("no RDMA adapter serves this address")
)

// Device is an RDMA adapter. One that is removed and added again is a new Device.
type Device interface {
	rdma.Adapter
	// Removed is closed when the device is being removed, which ends its listeners and connections.
	// The kernel may block the removal until all objects of the device are closed.
	Removed() <-chan struct{}
}

// Types of a Link.
const (
	RoCE       = "RoCE"
	InfiniBand = "InfiniBand"
	IWARP      = "iWARP"
)

// Link describes one port of an adapter.
type Link struct {
	Device string // such as mlx5_0
	Port   int
	Type   string

	// Only Links sets these.
	Active bool
	Rate   string // such as "100 Gb/sec (4X EDR)"
}

var sysfs = os.DirFS("/sys/class/infiniband")

// Links lists the ports of this machine's adapters, whether or not they can be used.
func Links() []Link { return readLinks(sysfs) }

func readLinks(sys fs.FS) (links []Link) {
	ports, _ := fs.Glob(sys, "*/ports/*")
	for _, dir := range ports {
		device, number, _ := strings.Cut(dir, "/ports/")
		if port, err := strconv.Atoi(number); err == nil {
			l := readLink(sys, device, port)
			l.Active, l.Rate = strings.HasSuffix(attribute(sys, dir, "state"), "ACTIVE"), attribute(sys, dir, "rate")
			links = append(links, l)
		}
	}
	return links
}

// Present reports whether this machine has an adapter. Unlike Links it does not query drivers, some
// of which log every query.
func Present() bool {
	devices, _ := fs.ReadDir(sysfs, ".")
	return len(devices) > 0
}

// readLink leaves out Active and Rate.
func readLink(sys fs.FS, device string, port int) Link {
	l := Link{Device: device, Port: port, Type: RoCE}
	if strings.HasSuffix(attribute(sys, device, "node_type"), "RNIC") {
		l.Type = IWARP
	} else if attribute(sys, device, "ports", strconv.Itoa(port), "link_layer") == "InfiniBand" {
		l.Type = InfiniBand
	}
	return l
}

func attribute(sys fs.FS, name ...string) string {
	b, _ := fs.ReadFile(sys, path.Join(name...))
	return strings.TrimSpace(string(b))
}

// Usage counts the objects that this process holds on all adapters.
type Usage struct{ QueuePairs, CompletionQueues, Regions int64 }

// The libraries keep their state per process, and so does this package.
var openQPs, openCQs, openMRs atomic.Int64

// InUse returns a snapshot.
func InUse() Usage { return Usage{openQPs.Load(), openCQs.Load(), openMRs.Load()} }

// MemlockError means that memory could not be registered within the limit on locked memory.
type MemlockError struct {
	Limit  uint64 // bytes
	Needed uint64 // bytes; 0 unless the caller, which knows the total, sets it
}

// Error implements error.
func (e *MemlockError) Error() string {
	unit, shell := "infinity", "unlimited"
	if e.Needed > e.Limit {
		mib := (e.Needed + 1<<20 - 1) >> 20
		unit, shell = fmt.Sprintf("%dM", mib), fmt.Sprint(mib<<10)
	}
	return fmt.Sprintf("the memlock limit of %d KiB is too low: set LimitMEMLOCK=%s (systemd) or ulimit -l %s", e.Limit>>10, unit, shell)
}
