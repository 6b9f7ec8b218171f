package replication

import "time"

// Mark numbers what a state machine has handed to its node's journal, in that order, from 1.
type Mark uint64

// Write is something for the node's journal: where the node stands, or a record. The journal keeps the order: when it has synced a write, it has synced
// all before it.
type Write struct {
	Mark     Mark
	Standing *Standing // nil: a record
	Record   Record
}

// Standing is where a node stands with a volume, but for the records. It goes for the records before it in the journal: those behind End are void,
// and, if the incarnation is another than before, all.
type Standing struct {
	Incarnation Incarnation
	Promised    Epoch // the node refuses lower ones
	Base        LSN   // the log begins behind it
	BaseEpoch   Epoch // of the record at Base
	End         LSN
}

// State is what a node holds of a volume.
type State struct {
	Incarnation Incarnation
	Promised    Epoch
	Log         Log
}

// Apply takes in a write. Applied to the zero State in the order of the journal, the writes that are left after a crash give the State that a node starts
// from, also if the journal has given up the first of them, as Node.Release allows.
func (s *State) Apply(w *Write) {
	p := w.Standing
	if p == nil {
		s.Log.add(w.Record)
		return
	}
	if s.Incarnation != (Incarnation{}) && s.Incarnation != p.Incarnation || p.End < s.Log.base || p.End > s.Log.End() {
		s.Log = newLog(p.Base, p.BaseEpoch)
	}
	s.Incarnation, s.Promised = p.Incarnation, p.Promised
	s.Log.cut(p.End)
	s.Log.release(p.Base)
	if s.Log.base == p.Base {
		s.Log.begin(p.BaseEpoch)
	}
}

// Last returns the newest record that a node holds, by epoch and LSN. Of several nodes the one with the highest, compared in that order, holds everything that was committed and
// that any of them holds: an epoch begins with all that was committed before it, and within an epoch one log is a prefix of the other.
func (s *State) Last() (Epoch, LSN) { return s.Log.epoch(s.Log.End()), s.Log.End() }

func (s *State) standing() *Standing {
	return &Standing{s.Incarnation, s.Promised, s.Log.base, s.Log.epoch(s.Log.base), s.Log.End()}
}

// Ready is what there is to do for a driver, and where the node stands. The things to do may be done in any order, at once, late, or, if the node dies, not at all:
// what has to wait for something durable is not in it before Synced has said so. Only Writes keep their order, among themselves and with those of earlier Readys.
type Ready struct {
	Writes   []Write   // for the journal; then Synced
	Messages []Message // for other nodes, to each in their order
	Change   *Change   // for the cluster's configuration: Config.Apply there. What becomes of it shows in Configured only
	Load     LSN       // not 0: the node's copy of the volume is void and has to be made anew from the bucket, up to this LSN or a later one; then Loaded

	Epoch     Epoch         // in which this node is the owner; 0 if it is not
	Serving   bool          // Append takes records
	Fence     LSN           // of an owner: the first record of the epoch
	Committed LSN           // of an owner: records up to here are on every in-sync node; see also Node.Copies
	ReadUntil time.Duration // of an owner: what is committed may be read while the clock of Tick is below this
	Object    LSN           // of a replica: the owner says that the bucket has all up to here
	Halted    error         // final: what this node holds contradicts what others hold, and a person has to look. If it is chosen as the owner, it proposes another; else it does nothing any more

	// Events of a restarted owner, for the operator. The next Ready does not repeat them.
	Newer      NodeID // has a newer log, and is proposed as the owner
	Outdated   bool   // this node's log lacks committed records
	Unverified bool   // the node goes on, although too few in-sync peers have confirmed its log

	Cut Cut // not zero: Writes discards records of a replica. The next Ready does not repeat it
}
