package frontend

import (
	"errors"
	"io"
	"maps"
	"sync"
	"syscall"

	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/rdma"
	"github.com/isergate/isergate/iser/scsi"
)

// maxDepartures bounds the ends that wait for TakeDepartures. An open target admits any name.
const maxDepartures = 4096

var _ iscsi.SessionObserver = (*Frontend)(nil)

// Login is an initiator at a target.
type Login struct{ Initiator, Target string }

// Departure says who has ended a session, unless the gateway has.
type Departure int

// The departures.
const (
	Left Departure = iota + 1 // the host has logged out, or closed its connection
	Lost                      // the host has stopped answering, or the transport has failed
)

type departures struct {
	mu     sync.Mutex // guards latest
	latest map[Login]Departure
}

// SessionEnded implements iscsi.SessionObserver.
func (f *Frontend) SessionEnded(n scsi.Nexus, cause error) {
	how := Lost
	switch {
	case f.Stopping(), errors.Is(cause, iscsi.ErrClosed): // a stop asks hosts to log out
		return
	case cause == nil, closedByHost(cause):
		how = Left
	}
	d := &f.departures
	d.mu.Lock()
	if d.latest == nil {
		d.latest = map[Login]Departure{}
	}
	if len(d.latest) < maxDepartures {
		d.latest[Login{n.InitiatorName, n.TargetName}] = how
	}
	d.mu.Unlock()
	f.Departed.Raise()
}

func closedByHost(err error) bool {
	for _, closed := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE, rdma.ErrPeerClosed} {
		if errors.Is(err, closed) {
			return true
		}
	}
	return false
}

// TakeDepartures adds to a map how the latest session of each login has ended, since the last call.
func (f *Frontend) TakeDepartures(into map[Login]Departure) {
	d := &f.departures
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.Copy(into, d.latest)
	d.latest = nil
}
