package catalog

import "time"

// Deferred holds what the deletion delay has postponed for a volume. It needs format level 6.
type Deferred struct {
	// History replaces the volume's longer window at HistoryAt, unless that is zero.
	History   time.Duration `json:"history_ns,omitempty"`
	HistoryAt time.Time     `json:"history_at,omitzero"`
	// PurgeAt is when the purge was due that a token has undone. No token can purge the volume sooner.
	PurgeAt time.Time `json:"purge_at,omitzero"`
	// Copy marks a deleted volume that keeps a snapshot or a rolled-back state. It has no history, so
	// a token that could undelete it could overwrite it for good.
	Copy bool `json:"copy,omitempty"`
}

// Spared exempts the snapshots that existed when a token created or changed their schedule. Its times
// are Unix seconds.
type Spared struct {
	Changed int64 `json:"changed"`
	Until   int64 `json:"until"`
}

// Includes reports whether a snapshot that was taken at the given time must not expire now.
func (s Spared) Includes(taken, now time.Time) bool {
	return now.Unix() <= s.Until && taken.Unix() <= s.Changed
}
