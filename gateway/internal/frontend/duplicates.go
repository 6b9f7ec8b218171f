package frontend

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
)

const (
	// A host that changes its address replaces its session once. Two hosts with one name keep doing
	// so: at least duplicateAfter times, with pauses shorter than duplicateQuiet.
	duplicateAfter = 3
	duplicateQuiet = 2 * time.Minute
	maxContested   = 1024
)

var _ iscsi.ReinstatementObserver = (*Frontend)(nil)

// contested is a session that was recently replaced from another address.
type contested struct {
	nexus       scsi.Nexus
	from, to    string
	count       int
	first, last time.Time
}

// duplicates detects hosts that share an initiator name, as clones of one image do.
type duplicates struct {
	mu   sync.Mutex  // guards list
	list []contested // in the order of their first replacement
}

// SessionReinstated implements iscsi.ReinstatementObserver.
func (f *Frontend) SessionReinstated(nexus scsi.Nexus, from, to string) {
	if from != to && f.duplicates.note(nexus, from, to) == duplicateAfter {
		f.log.Warn("two hosts seem to share an initiator name, and end each other's sessions",
			"initiator", nexus.InitiatorName, "target", nexus.TargetName, "addresses", []string{from, to})
	}
}

// note counts a replacement, and returns the session's count.
func (d *duplicates) note(nexus scsi.Nexus, from, to string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expireLocked()
	i := slices.IndexFunc(d.list, func(c contested) bool { return c.nexus == nexus })
	if i < 0 {
		if i = len(d.list); i == maxContested {
			return 0
		}
		d.list = append(d.list, contested{nexus: nexus, first: time.Now()})
	}
	c := &d.list[i]
	c.from, c.to, c.last = from, to, time.Now()
	c.count++
	return c.count
}

func (d *duplicates) expireLocked() {
	d.list = slices.DeleteFunc(d.list, func(c contested) bool { return time.Since(c.last) >= duplicateQuiet })
}

func (d *duplicates) faults() (faults []api.Fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expireLocked()
	for _, c := range d.list {
		if c.count >= duplicateAfter {
			faults = append(faults, api.Fault{Type: "initiator_duplicated", Since: c.first.UTC(), Text: fmt.Sprintf(
				"initiator %q logs in to %s from both %s and %s, and its session was replaced %d times",
				c.nexus.InitiatorName, c.nexus.TargetName, min(c.from, c.to), max(c.from, c.to), c.count)})
		}
	}
	return faults
}
