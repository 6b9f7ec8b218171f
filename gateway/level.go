package gateway

import (
	"fmt"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/events"
)

// formatLevel is the format level of the data directory. It is kept in the node's own catalogue
// file, which older versions then refuse. A cluster member copies it there from the cluster.
type formatLevel struct {
	own       catalog.Store
	events    *events.Log
	finalized atomic.Bool
}

// openFormatLevel starts a new installation at the newest level. A member with a new catalogue file
// has only lost the old one, and waits for its cluster's level.
func openFormatLevel(own catalog.Store, isMember bool, log *events.Log) (*formatLevel, error) {
	if own.State().Revision == 0 && !isMember {
		if err := catalog.SetLevel(own, meta.Level); err != nil {
			return nil, err
		}
	}
	l, state := &formatLevel{own: own, events: log}, own.State()
	l.finalized.Store(state.Finalized())
	return l, nil
}

// follow adopts a committed level. The data directory is marked before anything new is written.
func (l *formatLevel) follow(committed *catalog.State) {
	if l.finalized.Load() || !committed.Finalized() {
		return
	}
	if err := catalog.SetLevel(l.own, committed.Level); err != nil {
		l.events.Emit("error", "upgrade_not_applied", uuid.Nil, fmt.Sprintf("cannot record the format level: %v: check the data directory and restart this node", err))
		return
	}
	l.finalized.Store(true)
}
