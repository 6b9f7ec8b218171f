package replicator

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/replication"
)

// Older releases close a connection that carries a Query, but ignore the volume field of a ping.
// So its first byte lists what the sender understands.
const (
	featureQuery = 1 << 0
	// featureLeaving asks the owners for end records: see Replicator.AwaitEnds.
	featureLeaving = 1 << 1
	// featureCanSeal and featureSealed appear only on bulk connections: see sealing.go.
	featureCanSeal = 1 << 2
	featureSealed  = 1 << 3
	// featuresKnown is set in conn.features once a ping has arrived.
	featuresKnown = 1 << 8
)

// fromOwner reports whether a kind of message is sent by the node that has dialled.
func fromOwner(k replication.MessageKind) bool {
	return k == replication.Hello || k == replication.Append || k == replication.Query
}

// features returns what this node's pings carry.
func (r *Replicator) features() byte {
	if r.leaving.Load() {
		return featureQuery | featureLeaving
	}
	return featureQuery
}

// pinged records the peer's features.
func (c *conn) pinged(features uuid.UUID) {
	now := featuresKnown | uint32(features[0])
	was := c.features.Swap(now)
	switch {
	case was == now:
	case c.isBulk:
		c.advanceSealing(now)
	case c.owner:
		c.r.wake() // queries or end records may be due
	}
}

// sendQueries sends the queries that waited for a peer's features, and answers for older peers. If
// too few peers confirm the log, it has the start recorded.
func (v *Volume) sendQueries() {
	for _, l := range v.lanes {
		features := l.conn.features.Load()
		if l.query == 0 || features == 0 {
			continue
		}
		if features&featureQuery != 0 {
			l.post(&replication.Message{Kind: replication.Query, Epoch: l.query}, true)
		} else {
			v.node.Receive(&replication.Message{Kind: replication.Position, From: replication.NodeID(l.conn.peer), Epoch: l.query})
		}
		l.query = 0
	}
	if start, ok := v.node.StartToRecord(); ok {
		if w, watches := v.replica.(LossWatcher); !watches || w.RecordStart(start) {
			v.node.StartRecorded(start)
		}
	}
}

// LossWatcher is a Replica that reports when a start from an earlier disk may have lost acknowledged
// writes. It needs replication.Options.RecordUnverified. None of the methods waits.
type LossWatcher interface {
	// RecordStart begins to record a start for all nodes. It is called until it reports that this is done.
	RecordStart(replication.UnverifiedStart) bool
	// Cut tells that the replica discards records.
	Cut(replication.Cut)
	// Diverged tells that the replica's log contradicts the owner's.
	Diverged(error)
}

// logSurvey reports what the node has learned from comparing its log with those of its peers.
func (v *Volume) logSurvey(r *replication.Ready) {
	if halts := r.Halted != nil && !v.halted; halts || r.Cut.For != 0 {
		if w, ok := v.replica.(LossWatcher); ok && halts {
			w.Diverged(r.Halted)
		} else if ok {
			w.Cut(r.Cut)
		}
	}
	if r.Outdated {
		v.r.log.Error("this node's replica lacks committed writes, as after a restore of its disk: the volume needs another in-sync node", "volume", v.id)
	}
	if r.Newer != (replication.NodeID{}) {
		v.r.log.Warn("a peer has newer writes than this node's disk: handing the volume over", "volume", v.id, "peer", r.Newer)
	}
	if r.Unverified {
		v.r.log.Warn("too few in-sync peers can confirm that this node's replica is current: serving it unverified", "volume", v.id)
	}
}
