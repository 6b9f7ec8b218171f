// Package cache is the volume engine: a write-back cache in front of an object
// store that keeps, per volume, an explicit promise of where an acknowledged write
// lives. DESIGN.md in this directory states the invariants.
package cache

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
)

// VolumeConfig is what a volume is opened with. The caller keeps it durably and
// hands it in at each start.
type VolumeConfig struct {
	ID          uuid.UUID
	Name        string
	SizeBytes   int64 // 1 MiB to 64 TiB, a multiple of BlockSize
	BlockSize   int32 // 512 or 4096
	Policy      Policy
	DirtyBudget int64              // bytes acknowledged and not yet in the object store; 0: the engine's default
	Bucket      objectstore.Bucket // the volume's home
	// WriteThrough: an initiator switched the write cache off (MODE SELECT WCE=0), which
	// raises ack to flush until it is switched on again.
	WriteThrough bool
	// Compress leaves zeros out of new objects and compresses the rest, from format level 3 on.
	Compress bool
	// Encrypt is chosen when the volume is created, and needs Options.MasterKeys. Such a volume uses
	// format 3 at any level.
	Encrypt bool
	// RecordedPolicy, unless zero, is stored in the bucket in place of Policy, for later restores. A node
	// that has lowered quorum records the original policy this way.
	RecordedPolicy Policy

	replicated bool // opened by Engine.Replicate
}

// State of a volume.
type State string

// The states of a volume.
const (
	StateOpening   State = State(work.Opening) // maps are being rebuilt; not served yet
	StateAvailable State = "available"         // served, contract met
	StateDegraded  State = "degraded"          // served, contract not met
	StateLocked    State = "locked"            // the encryption key is missing; served as during a bucket outage
	StateStandby   State = State(work.Standby) // another node of the cluster serves it, or will
	StateFenced    State = State(work.Fenced)  // a newer owner has the bucket; not served
	StateFailed    State = State(work.Failed)  // the journal device failed or data is damaged; not served
	StateClosed    State = State(work.Closed)
)

// Status is a snapshot of a volume.
type Status struct {
	Config           VolumeConfig
	State            State
	Reason           string // why State is not available, or soon will not be; empty otherwise
	ContractMet      bool
	Epoch            uint64
	Generation       uint64
	Watermarks       Watermarks
	DirtyBytes       int64
	DirtyBudgetBytes int64
	ObjectBytes      int64 // bytes put to the bucket that the home map refers to
	OldestDirty      time.Time
	Forecast         Forecast
	LastObjectError  string // the last failure of destage, empty once it works again
	// WritersSlowedSince is when writers began to be slowed because the dirty budget is nearly used up; zero while they are not.
	WritersSlowedSince time.Time
	// DestageFailingSince is when destage failed first since it last worked; zero while it works.
	DestageFailingSince time.Time
	// BucketDamage says what is known to be missing or corrupt in the bucket; empty if nothing is.
	BucketDamage string
	// RecoveryPoint is the policy's, or else Options.MaxObjectAge.
	RecoveryPoint time.Duration
	// RecoveryPointMissedSince is zero unless this node serves the volume and its dirty data is too old.
	RecoveryPointMissedSince time.Time
	RecoveryPointMisses      int64 // since the volume was opened
}

// Event is something an operator wants to know of later.
type Event struct {
	Time     time.Time
	Severity string // info, warning, error
	Type     string // constant word, e.g. contract_degraded, writes_lost, fenced
	Volume   uuid.UUID
	Text     string
}
