// Package work has what the parts of the volume engine share: their view of a volume, the
// reporting of failures, and the limits on requests. See DESIGN.md.
package work

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// SectorBytes is the unit of all extents.
const SectorBytes = 512

// Errors that more than one part returns. Package cache exports and documents them.
var (
	ErrBusy       = errors.New("cache: busy")
	ErrUnmet      = errors.New("cache: persistence level not reached")
	ErrUnreadable = errors.New("cache: data unreadable")
	ErrFenced     = errors.New("cache: volume is fenced by a newer owner")
	ErrOpening    = errors.New("cache: volume is being opened")
	ErrDamaged    = errors.New("cache: volume is damaged")
	ErrStandby    = errors.New("cache: volume is not served by this node")
	ErrClosed     = errors.New("cache: closed")

	ErrBucketDamaged = errors.New("bucket damaged")
)

// explained are the errors whose cause passes by itself, or has a problem of its own.
var explained = []error{
	ErrBusy, ErrUnmet, ErrUnreadable, ErrFenced, ErrOpening, ErrStandby, ErrBucketDamaged,
	volumelog.ErrFenced, volumelog.ErrKeyMissing, objectstore.ErrFull, homemap.ErrNoSpace,
}

// Outcome returns the result of a volume's job, with jobs.Wait applied to errors that are not the job's fault.
func (e *Env) Outcome(err error) error {
	if e.Stopped() != nil || e.Ctx.Err() != nil || slices.ContainsFunc(explained, func(cause error) bool { return errors.Is(err, cause) }) {
		return jobs.Wait(err)
	}
	return err
}

// Node is what all volumes of an engine share.
type Node struct {
	FormatLevel atomic.Int32
	Activity    atomic.Int64 // grows with each journaled write and each read of uploaded data
	Written     atomic.Int64 // payload bytes of the records that were queued for upload, also by replicas
	Pacer       *fair.Pacer  // of uploads; each object is charged once, not per retry
	Files       Files

	MaxObjectBytes int64
	CommandWait    time.Duration
}

// Env is what every part may know of its volume. Parts only read it, and no method takes a lock.
type Env struct {
	*Node
	ID    uuid.UUID
	Ctx   context.Context // ends when the volume closes
	Log   *slog.Logger
	Event func(severity, kind, text string) // call it with no lock held
	Jobs  *jobs.Term                        // of the jobs that also run on replicas; it ends after Ctx

	Replicated bool
	Size       *atomic.Int64           // bytes; only grows
	Down       *atomic.Pointer[Outage] // nil while the volume is served
}

// State is the state of a volume that is not served.
type State string

// The states.
const (
	Opening State = "opening"
	Standby State = "standby"
	Fenced  State = "fenced"
	Failed  State = "failed"
	Closed  State = "closed"
)

// Outage is why a volume is not served.
type Outage struct {
	State State
	Err   error
}

// Final reports whether the volume stays out of service until it is opened again.
func (o *Outage) Final() bool { return o.State != Opening && o.State != Standby }

// Serving returns nil, or why the volume is not served.
func (e *Env) Serving() error {
	if o := e.Down.Load(); o != nil {
		return o.Err
	}
	return nil
}

// Stopped returns the error of a final outage, or nil.
func (e *Env) Stopped() error {
	if o := e.Down.Load(); o != nil && o.Final() {
		return o.Err
	}
	return nil
}

// In reports whether the volume is out of service in state s.
func (e *Env) In(s State) bool {
	o := e.Down.Load()
	return o != nil && o.State == s
}

// Format5 reports whether the engine may write the formats of level 5.
func (n *Node) Format5() bool { return n.FormatLevel.Load() >= 5 }

// Format4 reports whether the engine may write the formats of level 4.
func (n *Node) Format4() bool { return n.FormatLevel.Load() >= 4 }

// Format3 reports whether the engine may write object format 3.
func (n *Node) Format3() bool { return n.FormatLevel.Load() >= volumelog.Format3 }
