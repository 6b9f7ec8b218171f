// Package integrity finds, records and clears damage in a volume's bucket, and checks that this node
// still owns the volume there. See DESIGN.md.
package integrity

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrDamaged means that an object which the volume needs is known to be missing or corrupt.
var ErrDamaged = work.ErrBucketDamaged

// Node is what the checkers of an engine share. Its fields must not change after the first New.
type Node struct {
	FS  vfs.FS
	Dir string // of the files that list known damage

	ScrubInterval, ScrubReadPeriod time.Duration // see cache.ScrubOptions
	ScrubWindow                    int           // objects in one step; 0 means scrubWindow
	Mirrors                        Mirrors       // may be nil

	scrubReads sync.Map // scrubRead to *sharedRead
}

// Forget deletes the list of a volume's known damage, and its scrub's cursor.
func (n *Node) Forget(id uuid.UUID) error {
	return errors.Join(n.save(id, &Damage{}), n.saveCursor(id, scrubCursor{}))
}

// Host is the rest of a volume. Its methods are called with no lock held.
type Host interface {
	// Ownership returns the volume's epoch and generation.
	Ownership() volumelog.Term
	// Writers is tier.Tier.Writers.
	Writers(yield func(epoch uint64, wrote func(volumelog.Identity) bool) bool)
	// Current returns an error if the cluster may have chosen another owner.
	Current() error
	// Fence takes the volume out of service for good, because it has a newer owner.
	Fence(err error)
	// Advance journals a record that changes nothing, and waits until it is uploaded.
	Advance(ctx context.Context) error
	// Bridged reports that known damage no longer keeps uploads from level object.
	Bridged()
	// Snapshots returns the snapshot table in the bucket.
	Snapshots() *volumelog.SnapshotTable
	// Repair rewrites what it can of the damaged objects, and returns the size of that.
	Repair(ctx context.Context) (bytes int64, err error)
	// Sweep asks for a collection cycle.
	Sweep()
}

// Checker knows what is wrong in one volume's bucket. A local file carries that across restarts,
// and a record in the bucket carries it to the next owner. Safe for concurrent use.
type Checker struct {
	env     *work.Env
	host    Host
	home    *home.Home
	destage *destage.Destager
	node    *Node

	mu      fair.Mutex             // orders changes of state and of the file
	unsaved bool                   // guarded by mu: the file is out of date
	state   atomic.Pointer[Damage] // never nil; replaced, not modified

	recheck   jobs.Task // also runs verifications, one at a time
	bridge    jobs.Task
	scrub     jobs.Task
	survey    jobs.Task
	continued atomic.Uint64 // an epoch; see probe
	lostEpoch atomic.Uint64 // see probe
	newDamage atomic.Bool   // since the last ProbeBucket
	scrubbed  atomic.Pointer[time.Time]
	recording work.Turnstile // held while the record in the bucket is written

	needsObject atomic.Bool  // see SetNeedsObject
	waiters     atomic.Int32 // in AwaitBridge
	past        pastState
}

// New returns the checker of a volume, with the damage that earlier runs have found.
func New(env *work.Env, host Host, h *home.Home, d *destage.Destager, node *Node) *Checker {
	c := &Checker{env: env, host: host, home: h, destage: d, node: node, recording: make(work.Turnstile, 1)}
	c.past.known = union()
	c.load()
	return c
}

// Damage returns the known damage. The caller must not change it.
func (c *Checker) Damage() *Damage { return c.state.Load() }

// Schedule adds the jobs that recheck damage, bridge gaps and scrub.
func (c *Checker) Schedule(term *jobs.Term) {
	term.Add(&c.recheck, c.recheckJob())
	term.Add(&c.bridge, jobs.Job{Name: "gap-bridging", Retry: work.RetryFirst, Run: c.runBridge})
	term.Add(&c.survey, jobs.Job{Name: "damage-survey", Retry: work.RetryFirst, Run: func(ctx context.Context) error { return c.outcome(c.runSurvey(ctx)) }})
	if c.node.ScrubInterval > 0 {
		term.Add(&c.scrub, c.newScrubJob(time.Now()))
	}
}

// outcome is Env.Outcome that also attributes missing and corrupt objects to the known damage.
func (c *Checker) outcome(err error) error {
	if home.IsDamage(err) && c.Damage().summary != "" {
		return jobs.Wait(err)
	}
	return c.env.Outcome(err)
}

// InTask is task.Do for work on the bucket. It fails if the volume is not served, or if damage has
// stopped all uploads.
func (c *Checker) InTask(ctx context.Context, task *jobs.Task, f func(context.Context) error) error {
	ready := func() error {
		if s := c.Damage(); s.Attach != "" {
			return s.Err()
		}
		return c.env.Serving()
	}
	return task.Do(ctx, ready, func(ctx context.Context) error {
		if err := f(ctx); err != nil {
			return cmp.Or(c.env.Serving(), err)
		}
		return nil
	})
}

// AwaitAttached waits until the home map has all that earlier owners have uploaded.
func (c *Checker) AwaitAttached(ctx context.Context) error {
	return c.WhileAttachable(ctx, c.destage.AwaitAttached)
}

// WhileAttachable calls wait, and interrupts it if damage stops all uploads.
func (c *Checker) WhileAttachable(ctx context.Context, wait func(context.Context) error) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.Damage().attachable, cancel)()
	err := wait(waiting)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return cmp.Or(c.Damage().Err(), ErrDamaged)
	}
	return err
}
