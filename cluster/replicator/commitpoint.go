package replicator

import (
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/replication"
)

// commitKeeper is a Replica whose journal records carry the commit point. A restarted node needs it
// to tell whether records that it has to discard were committed.
type commitKeeper interface {
	SetCommitPoint(cache.LSN)
}

var _ commitKeeper = (*cache.Replica)(nil)

// journaledCommit is the commit point that the newest journal record of a volume carries.
type journaledCommit struct {
	keeper commitKeeper // nil if the replica is none
	lsn    replication.LSN
	at     time.Duration
}

// stampCommitPoint makes the next journal records carry the current commit point.
func (v *Volume) stampCommitPoint() {
	if c := &v.journaled; c.keeper != nil {
		c.lsn, c.at = v.node.CommitPoint(), v.now
		c.keeper.SetCommitPoint(cache.LSN(c.lsn))
	}
}

// owesCommitPoint reports whether the journal lacks a commit point that may be needed. An owner
// starts unverified with a replica that is out of sync, so a complete in-sync set saves the write.
func (v *Volume) owesCommitPoint() bool {
	c := v.config
	if c == nil || v.journaled.keeper == nil || v.broken != nil || v.halted {
		return false
	}
	return len(c.InSync) < len(c.Replicas) && v.node.CommitPoint() > v.journaled.lsn
}

// saveCommitPoint journals a standing if no record has followed the last commit for AskAgain.
func (v *Volume) saveCommitPoint() {
	if v.owesCommitPoint() && v.now >= v.journaled.at+v.r.opt.Protocol.AskAgain {
		v.node.Release(0) // releases nothing
	}
}
