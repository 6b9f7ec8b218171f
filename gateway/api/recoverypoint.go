package api

import "time"

// RecoveryPoint says how old a volume's dirty data may get, and whether it got older. Only the
// owner reports misses.
type RecoveryPoint struct {
	Seconds     float64    `json:"seconds"`                // the policy's, or else the node's cache.object_age
	MissedSince *time.Time `json:"missed_since,omitempty"` // nil while it is met
	Misses      int64      `json:"misses"`                 // since this node opened the volume
}
