package cluster

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Latency is how fast a node's disk and links have been recently.
type Latency struct {
	Sync  time.Duration               `json:"sync_ns,omitempty"`  // of the journal; 0 if unknown
	Links map[uuid.UUID]time.Duration `json:"links_ns,omitempty"` // round trip to each peer
}

// slowDetector belongs to one term of a leader.
type slowDetector struct {
	slow map[uuid.UUID]string // starts with the previous leader's verdict
}

// judge returns the slow nodes with the reasons. The map is not modified afterwards.
func (d *slowDetector) judge(time.Time, *meta.State, map[uuid.UUID]Report) map[uuid.UUID]string {
	return d.slow
}
