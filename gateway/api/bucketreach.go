package api

import "time"

// BucketReach says which earlier states of a versioned bucket or mirror can be restored.
type BucketReach struct {
	Bucket string `json:"bucket"`           // URL
	Mirror string `json:"mirror,omitempty"` // name
	// ReachDays is when a lifecycle rule removes deleted objects; 0 if none is known to.
	ReachDays int    `json:"reach_days,omitempty"`
	LockDays  int    `json:"lock_days,omitempty"` // the default retention of Object Lock
	LockMode  string `json:"lock_mode,omitempty"` // COMPLIANCE or GOVERNANCE
	// LockedUntil is the earliest end among the locks of all objects, as read at Checked. Both are
	// absent unless bucket.extend_locks is set, and every object had a lock in force.
	LockedUntil time.Time `json:"locked_until,omitzero"`
	Checked     time.Time `json:"checked,omitzero"`
	Summary     string    `json:"summary"` // the same in words
}
