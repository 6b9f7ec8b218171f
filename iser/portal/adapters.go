package portal

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/fabric"
	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/verbs"
)

// registerRetry is how often memory is offered again to a device that refused it.
const registerRetry = 10 * time.Second

// adapters holds one iSER target for each RDMA adapter that a portal uses.
type adapters struct {
	base     *iser.Target
	pinned   uint64 // bytes that each target must register
	optional []byte
	log      *slog.Logger

	// Tests replace these functions.
	memlock func() uint64
	present func() bool
	links   func() []verbs.Link
	locate  func(netip.Addr) (verbs.Device, verbs.Link, error)
	carries func(netip.Addr) bool // whether an adapter has the address, even one that cannot be opened

	ctx      context.Context // ends with close
	cancel   context.CancelFunc
	watchers sync.WaitGroup

	mu      sync.Mutex
	targets map[verbs.Device]registration // guarded by mu
}

type registration struct {
	target *iser.Target
	err    error
	at     time.Time
}

func newAdapters(base *iser.Target, o ISEROptions) *adapters {
	a := &adapters{base: base, present: verbs.Present, links: verbs.Links, locate: verbs.Locate, carries: onAdapter, targets: map[verbs.Device]registration{}}
	a.optional, a.log, a.memlock = o.OptionalRegion, cmp.Or(o.Logger, slog.Default()), memlockLimit
	a.ctx, a.cancel = context.WithCancel(context.Background())
	for _, r := range slices.Concat(o.Regions, o.ReadOnlyRegions, [][]byte{o.Memory.Region()}) {
		a.pinned += uint64(len(r))
	}
	return a
}

func onAdapter(ip netip.Addr) bool { return len(fabric.System.Carrying(fabric.InterfaceWith(ip))) > 0 }

// MemlockNeeded returns the limit on locked memory for registering size bytes with each link's
// adapter. It includes room for the queues of connections.
func MemlockNeeded(size uint64, links []verbs.Link) uint64 {
	const queues = 64 << 20
	devices := map[string]bool{}
	for _, l := range links {
		devices[l.Device] = true
	}
	return uint64(len(devices)) * (size + queues)
}

// target returns the target of a device, and registers the memory on first use.
func (a *adapters) target(d verbs.Device) (*iser.Target, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	r, known := a.targets[d]
	if !known {
		a.watchers.Go(func() { a.watch(d) })
	}
	if r.target == nil && time.Since(r.at) > registerRetry {
		r.target, r.err = a.base.WithProvider(d)
		if low, ok := errors.AsType[*verbs.MemlockError](r.err); ok {
			r.err = a.memlockError(low.Limit)
		} else if r.err == nil && len(a.optional) > 0 {
			if err := a.addOptional(r.target); err != nil {
				a.log.Warn("the read cache's memory is not registered with the RDMA adapter, so its data is copied", "err", err)
			}
		}
		r.at = time.Now()
		a.targets[d] = r
	}
	return r.target, r.err
}

func (a *adapters) memlockError(limit uint64) *verbs.MemlockError {
	return &verbs.MemlockError{Limit: limit, Needed: MemlockNeeded(a.pinned+uint64(len(a.optional)), a.links())}
}

// addOptional registers the optional region, unless that leaves too little for connections or other
// adapters. A limit below what t has registered already does not apply to this process.
func (a *adapters) addOptional(t *iser.Target) error {
	if low := a.memlockError(a.memlock()); a.pinned <= low.Limit && low.Limit < low.Needed {
		return low
	}
	return t.AddRegion(a.optional)
}

func memlockLimit() uint64 {
	var limit unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) // cannot fail
	return limit.Cur
}

// watch closes the target of a removed device, as soon as its connections have ended.
func (a *adapters) watch(d verbs.Device) {
	select {
	case <-d.Removed():
	case <-a.ctx.Done():
		return
	}
	a.mu.Lock()
	t := a.targets[d].target
	a.mu.Unlock()
	for t != nil && t.Close(a.ctx) != nil {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-a.ctx.Done():
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.targets, d)
}

func (a *adapters) close(ctx context.Context) (err error) {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.watchers.Wait()
	for _, r := range a.targets {
		if r.target != nil {
			err = errors.Join(err, r.target.Close(ctx))
		}
	}
	return err
}
