// Package timing knows how long the hosts of a site wait for their commands.
//
// A command is timed by the node at which it arrives, which need not own the volume. Every two seconds,
// each node sums up its commands in a step, and the others fetch that step. So every node has the whole
// site's last five minutes, and keeps them when another one dies. An idle node makes no steps.
//
// Nothing is stored, and a node of an older release takes no part.
package timing

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/latency"
)

// Step is the length of a step. Steps end at its multiples in Unix time.
const Step = 2 * time.Second

func indexAt(t time.Time) int64 { return t.UnixNano() / int64(Step) }

func endOf(index int64) time.Time { return time.Unix(0, index*int64(Step)) }

// step is what one node has seen in one Step.
type step struct {
	Sequence int64      `json:"sequence"` // grows with each step, also across restarts
	Index    int64      `json:"index"`    // of its end
	Commands []Commands `json:"commands,omitempty"`
	Volumes  []Owned    `json:"volumes,omitempty"`

	node uuid.UUID
}

func (s *step) idle() bool { return len(s.Commands) == 0 && len(s.Volumes) == 0 }

// Commands are those of one kind that a session has sent to a volume.
type Commands struct {
	Volume uuid.UUID `json:"volume"`
	// Snapshot means that the LUN presents a snapshot of the volume, which this node reads by itself.
	Snapshot  bool         `json:"snapshot,omitempty"`
	Initiator string       `json:"initiator"`
	Session   uint16       `json:"session"`
	Kind      latency.Kind `json:"kind"`
	latency.Commands
}

// Owned is what only the owner knows of a volume.
type Owned struct {
	Volume    uuid.UUID `json:"volume"`
	HitBytes  int64     `json:"hit_bytes,omitempty"`
	MissBytes int64     `json:"miss_bytes,omitempty"`
	// The owner fills these in while it knows of waiting commands. Writes covers all but reads.
	Reads  Obstacle `json:"reads,omitzero"`
	Writes Obstacle `json:"writes,omitzero"`
}

// Obstacle is what commands are waiting for.
type Obstacle struct {
	Cause string `json:"cause"` // as in api.Diagnosis
	// Advancing means that a rate limit or a link sets the pace, so that the wait will end.
	Advancing bool `json:"advancing,omitempty"`
}
