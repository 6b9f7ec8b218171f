// Package destage uploads a volume's journaled records in LSN order. It cuts the queue into objects,
// puts several at once, and applies them to the home map in order. See DESIGN.md.
package destage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options are the same for all volumes of an engine.
type Options struct {
	MaxObjectAge time.Duration // for volumes without a recovery point
	Parallel     int           // PUTs in flight per volume
	MaxParallel  int           // the most that a volume widens to; up to Parallel, it never does
}

// Node is what the destagers of an engine share. Safe for concurrent use.
type Node struct {
	opt      Options
	sources  chan Source // one for each object that may be built at a time
	building *fair.Slots // as many; the holder of a slot finds a source

	mu      sync.Mutex // guards backlog; no other lock is taken under it
	backlog map[*Destager]struct{}
}

// NewNode returns a node that builds as many objects at a time as it has sources.
func NewNode(opt Options, sources ...Source) *Node {
	n := &Node{opt: opt, sources: make(chan Source, len(sources)), building: fair.NewSlots(len(sources)), backlog: map[*Destager]struct{}{}}
	for _, s := range sources {
		n.sources <- s
	}
	return n
}

// WakeBacklog wakes the destagers that have records.
func (n *Node) WakeBacklog() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for d := range n.backlog {
		d.Wake()
	}
}

// Forget drops the node's reference to the destager of a volume that is gone.
func (n *Node) Forget(d *Destager) { n.setBacklog(d, false) }

func (n *Node) setBacklog(d *Destager, has bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if has {
		n.backlog[d] = struct{}{}
	} else {
		delete(n.backlog, d)
	}
}

// Host is the rest of a volume. Only Applied is called with a lock held.
type Host interface {
	// Attach opens the epoch in the bucket, and then calls Destager.Attached.
	Attach(ctx context.Context) error
	// Pressed reports whether to upload without waiting for more records.
	Pressed() bool
	// KeepsHistory reports whether history is on at the end of the journal.
	KeepsHistory() bool
	// Stored reports an object that is in the bucket and not in the home map yet. b has its payload.
	Stored(ctx context.Context, o home.Object, b *volumelog.Builder)
	// Applied reports that objects have entered the home map, which may have released a snapshot
	// or an ancestor. o is the object if it is an ordinary upload, or else nil. It must not block.
	Applied(o *home.Object, released bool)
	// LoadRollback applies an uploaded rollback to the home map, and reports whether it could.
	LoadRollback(ctx context.Context, lsn uint64) bool
	// RenewEpoch ends Run soon, and starts it again in a new epoch.
	RenewEpoch()
	// Fatal returns nil if a retry may help after err. Otherwise it takes the volume out of
	// service, and returns why.
	Fatal(ctx context.Context, err error) error
}

// Destager is the queue of one volume and its uploads. Its methods may be called concurrently,
// unless they say otherwise.
//
// Lock order: landing, the lock that orders changes of the home map, the host's locks, mu.
type Destager struct {
	Shortage Shortage

	env   *work.Env
	host  Host
	home  *home.Home
	node  *Node
	lanes *Lanes

	kick      work.Signal
	uploading work.Pausable // runs the loop; a rescue pauses it and takes its place
	drained   atomic.Int64

	mu        sync.Mutex
	queue     records // consecutive LSNs
	sent      int     // how many of them are in flights
	unsent    int64   // payload bytes of the others
	urgent    uint64  // someone waits for this LSN
	freeing   uint64  // see LastFreeing
	committed uint64  // of a replicated volume
	starved   bool    // the loop waits for a commit
	attaching bool    // the epoch is to be opened, even with nothing to upload
	delayed   bool    // a request has failed since Prepare
	head      uint64  // sequence number of the first flight that is not in the bucket
	failure   Failure
	failing   bool          // only the first flight retries
	changed   chan struct{} // closed and replaced by Notify
	settings  settingsState
	stall     stall
	vacancies vacancies
	misses    misses
	uplink    uplink

	// These belong to the loop, or to the rescue that has paused it.
	nextSeq uint64
	size    int64 // of the volume, as of the last record that was cut

	landing sync.Mutex // held while stored objects enter the home map
	flights []*flight  // guarded by landing; in order of sequence number
}

// New returns the destager of a volume. The lanes are those of the volume's bucket.
func New(env *work.Env, host Host, h *home.Home, node *Node, lanes *Lanes, s Settings) *Destager {
	return &Destager{
		env: env, host: host, home: h, node: node, lanes: lanes,
		kick: make(work.Signal, 1), changed: make(chan struct{}), settings: settingsState{Settings: s},
	}
}

// Wake makes the loop look for work.
func (d *Destager) Wake() { d.kick.Raise() }

// Woken receives after Wake. A follower uses it in place of Run.
func (d *Destager) Woken() <-chan struct{} { return d.kick }

// Notify makes all calls of Await check again.
func (d *Destager) Notify() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.notifyLocked()
}

func (d *Destager) notifyLocked() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// Await waits until done returns true. done runs with the destager locked, after each Notify. Await
// fails once this node no longer serves the volume.
func (d *Destager) Await(ctx context.Context, done func() bool) error {
	for {
		d.mu.Lock()
		ok, changed := done(), d.changed
		d.mu.Unlock()
		if ok {
			return nil
		}
		if o := d.env.Down.Load(); o != nil && o.State != work.Opening {
			return o.Err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
