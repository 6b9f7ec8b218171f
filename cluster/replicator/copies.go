package replicator

import (
	"errors"

	"github.com/isergate/isergate/cache"
)

// copyCounter is a Replica that withholds level quorum while too few replicas are in sync.
type copyCounter interface {
	SetCopies(have, need int)
	JournalDeleted() bool
}

var _ copyCounter = (*cache.Replica)(nil)

// copies is what a volume knows about the replicas that count for level quorum.
type copies struct {
	counter copyCounter // nil if the replica is none
	need    int         // by the newest cluster state
	told    [2]int      // the arguments of the last SetCopies
}

func (c *copies) journalDeleted() bool { return c.counter != nil && c.counter.JournalDeleted() }

// countCopies tells an owner's replica how many copies it has. It must come before Serve and
// Committed, which act on that number.
func (v *Volume) countCopies() {
	c, have := &v.copies, v.node.Copies()
	if c.journalDeleted() {
		have--
	}
	if now := [2]int{have, c.need}; c.counter != nil && now != c.told {
		c.told = now
		c.counter.SetCopies(have, c.need)
	}
}

var errJournalDeleted = errors.New("a file of the journal was deleted")

// failIfDeleted treats a journal with a deleted file as failed. An owner goes on until it has handed
// the volume over, because its uploads may be the only way to save the dirty data.
func (v *Volume) failIfDeleted() {
	follows := v.config != nil && v.config.Owner != v.r.self
	if follows && v.broken == nil && v.copies.journalDeleted() {
		v.fail(errJournalDeleted)
	}
}
