package scsitest

import (
	"context"
	"runtime/debug"
	"strings"
	"sync/atomic"

	"github.com/isergate/isergate/iser/scsi"
)

// Stall is how a command waits in the medium.
type Stall string

// All ways there are.
const (
	InSelect  Stall = "in a select with Done"
	Announced Stall = "announced"
	Synced    Stall = "announced as a sync"
	Unsaid    Stall = "without a word"
)

// Stalls lists them.
var Stalls = []Stall{InSelect, Announced, Synced, Unsaid}

// Hold keeps the first command that the receiver of its connection executes.
type Hold struct {
	Op   Op
	How  Stall
	Held atomic.Bool
	// Entered tells for each command whether it is held; those are not that a worker executes.
	Entered chan bool
	Open    chan struct{} // closed: it goes on
}

// Hold sets Before to keep the first command in op for which at returns true; nil: for any.
func (m *Medium) Hold(op Op, how Stall, at func(scsi.Extent) bool) *Hold {
	h := &Hold{Op: op, How: how, Entered: make(chan bool, 1024), Open: make(chan struct{})}
	m.holdsCommit = op == OpCommit
	m.Before = func(ctx context.Context, op Op, e scsi.Extent) error {
		if op != h.Op || at != nil && !at(e) || h.Held.Load() {
			return nil
		}
		if !strings.Contains(string(debug.Stack()), "executeTaken") || !h.Held.CompareAndSwap(false, true) {
			h.Entered <- false
			return nil
		}
		open := h.Open
		h.Entered <- true
		switch h.How {
		case InSelect:
			select {
			case <-open:
			case <-ctx.Done():
				return ctx.Err()
			}
		case Announced:
			scsi.WillWait(ctx)
			<-open
		case Synced:
			scsi.WillSync(ctx)
			<-open
		case Unsaid:
			<-open
		}
		return nil
	}
	return h
}
