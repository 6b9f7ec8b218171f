// Package api is the admin interface of a node: HTTP and JSON under /v1, a server over a
// Service and a client that is one.
package api

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// Service is what a node can be asked to do. The server calls it for
// authenticated requests; methods may be called concurrently. Errors are *Error, or they are
// internal.
type Service interface {
	Status(ctx context.Context) (Status, error)

	Volumes(ctx context.Context) ([]Volume, error)
	Volume(ctx context.Context, name string) (Volume, error)
	CreateVolume(ctx context.Context, r CreateVolume) (Volume, error)
	// ChangeVolume sets the fields that are not nil.
	ChangeVolume(ctx context.Context, name string, r ChangeVolume) (Volume, error)
	// DeleteVolume returns when the node has let go of the volume. Without purge everything acknowledged is in
	// the bucket then, and stays there.
	DeleteVolume(ctx context.Context, name string, r DeleteVolume) error
	// WaitVolume is the persistence barrier: it returns when everything that was acknowledged
	// before the call has reached the level, or with CodeTimeout. After CreateVolume and after a wait for the object level
	// BucketDownSince tells whether the bucket answers.
	WaitVolume(ctx context.Context, name string, r WaitVolume) (Volume, error)
	RestoreVolume(ctx context.Context, r RestoreVolume) (Restored, error)
	// ClearReservations removes a volume's persistent reservation and all registrations, and returns what there was. Initiators learn of it.
	ClearReservations(ctx context.Context, name string) (Reservations, error)

	Targets(ctx context.Context) ([]Target, error)
	CreateTarget(ctx context.Context, r CreateTarget) (Target, error)
	DeleteTarget(ctx context.Context, target string) error
	MapLUN(ctx context.Context, target string, r MapLUN) (LUN, error)
	UnmapLUN(ctx context.Context, target string, number uint16) error
	AddACL(ctx context.Context, target string, r AddACL) (ACL, error)
	RemoveACL(ctx context.Context, target, initiator string) error

	Sessions(ctx context.Context) ([]Session, error)
	// Events returns the events that the node keeps, newest last; with a volume, by name or UUID, those of that volume,
	// which may be gone if it is given by UUID.
	Events(ctx context.Context, volume string) ([]Event, error)
	// Drain returns when everything acknowledged before the call is in the buckets.
	Drain(ctx context.Context) error

	ClusterService
}

// Status describes a node.
type Status struct {
	State         string         `json:"state"` // starting, serving, not serving, stopping, expelled
	Version       string         `json:"version"`
	Node          string         `json:"node"`              // UUID
	Name          string         `json:"name,omitempty"`    // of the node
	Member        bool           `json:"member"`            // of a cluster
	Cluster       string         `json:"cluster,omitempty"` // what is wrong with its part in the cluster, as in Cluster.Health
	Started       time.Time      `json:"started"`
	DataDir       string         `json:"data_dir"`
	Bucket        Bucket         `json:"bucket"`
	Portals       []Portal       `json:"portals"`
	Open          bool           `json:"open"`          // every initiator may use every target
	OpenTargets   []string       `json:"open_targets"`  // those that every initiator may use though Open is false
	VolumeStates  map[string]int `json:"volume_states"` // number of volumes in each state
	ContractUnmet []string       `json:"contract_unmet"`
	WritersSlowed []string       `json:"writers_slowed"` // the volumes whose dirty budget is nearly used up
	// RecoveryPointMissed are the volumes of this node that miss the recovery point of their policy.
	RecoveryPointMissed []string `json:"recovery_point_missed,omitempty"`
	// BucketUnreachable are the volumes whose bucket does not answer now.
	BucketUnreachable []string `json:"bucket_unreachable"`
	BucketFull        []string `json:"bucket_full,omitempty"`    // volumes whose store is out of space or quota
	BucketDamaged     []string `json:"bucket_damaged,omitempty"` // volumes with missing or corrupt objects
	DirtyBytes        int64    `json:"dirty_bytes"`
	// Forecast is that of the volume which is worst off, each number by itself.
	Forecast Forecast     `json:"forecast"`
	Destage  DestageLimit `json:"destage"`
	Sessions int          `json:"sessions"`
	Events   []Event      `json:"events"` // the latest StatusEvents, newest last
	// Buckets are the configured bucket and every other one that holds volumes.
	Buckets []BucketUse `json:"buckets"`
	// PeersUnreachable lists the addresses that a node without a leader tried, each with the reason.
	PeersUnreachable string `json:"peers_unreachable,omitempty"`
	// Slow says why the cluster avoids this node, if its disk or link is slow.
	Slow string `json:"slow,omitempty"`
	// DiskError says why a member cannot write its journal, its maps or its Raft log.
	DiskError string `json:"disk_error,omitempty"`
	// NarrowLinks has the IDs of the peers to which this node's links pass only small packets.
	NarrowLinks []string `json:"narrow_links,omitempty"`
	// RDMA lists the portal addresses that are on RDMA adapters.
	RDMA []RDMALink `json:"rdma,omitempty"`
	// UpgradePending means that the features which need a new format wait for FinalizeUpgrade.
	UpgradePending bool `json:"upgrade_pending,omitempty"`
	// FormatLevel is the finalized one. It is 0 before the first finalization, and before release 0.7.0.
	FormatLevel int `json:"format_level,omitempty"`
	// EncryptsByDefault is encryption.default, and EncryptedVolumes counts those of the whole site.
	EncryptsByDefault bool `json:"encrypts_by_default,omitempty"`
	EncryptedVolumes  int  `json:"encrypted_volumes,omitempty"`
	// KeyMissing lists the volumes whose master key this node lacks.
	KeyMissing []string `json:"key_missing,omitempty"`
	// ScheduleErrors has the last error of each failing snapshot schedule that this node runs.
	ScheduleErrors map[string]string `json:"schedule_errors,omitempty"`
	// Standby says what is wrong with this node's publishing for a standby site, or its following.
	Standby StandbyHealth `json:"standby,omitzero"`
	// StandbyRole is Standby.Role of the site; absent for none.
	StandbyRole string `json:"standby_role,omitempty"`
	// MirrorHealth lists the mirrors that have a problem which belongs to no volume.
	MirrorHealth []MirrorHealth `json:"mirror_health,omitempty"`
	// Trash is nil if it is empty. VolumeStates includes its entries.
	Trash *TrashSummary `json:"trash,omitempty"`
}

// Forecast says how a backlog goes on, if writers go on as they did over the last minutes. A number is null if it cannot be
// said: too little was seen, or it never comes about at this rate.
type Forecast struct {
	RPOSeconds            float64  `json:"rpo_seconds"`              // age of the oldest acknowledged write that is not in the bucket
	WriteBytesPerSecond   *float64 `json:"write_bytes_per_second"`   // what writers add to what is dirty
	DestageBytesPerSecond *float64 `json:"destage_bytes_per_second"` // what destage takes away
	FullInSeconds         *float64 `json:"full_in_seconds"`          // until writers wait for room in the dirty budget or the journal
	DrainedInSeconds      *float64 `json:"drained_in_seconds"`       // until everything is in the bucket
}

// DestageLimit is how fast all volumes together may be destaged now.
type DestageLimit struct {
	BytesPerSecond int64      `json:"bytes_per_second,omitempty"` // 0, which JSON leaves out: unlimited
	Window         string     `json:"window,omitempty"`           // the window of the schedule that says so; empty: none of them
	Until          *time.Time `json:"until,omitempty"`            // when another limit may hold, by the clock of the schedule; nil: there are no windows
	TimeZone       string     `json:"time_zone,omitempty"`        // of the schedule, as configured; empty: the machine's, whose offset Until has
}

// States of a node.
const (
	Serving    = "serving"     // it takes commands
	NotServing = "not serving" // it is not part of a quorum; Status.Cluster says why
	Expelled   = "expelled"    // its cluster goes on without it: it offers no target
)

// Bucket describes the home of new volumes.
type Bucket struct {
	URL          string     `json:"url"`
	Configured   string     `json:"configured,omitempty"`   // bucket.url, if a mirror has replaced that bucket
	SingleWriter bool       `json:"single_writer"`          // the store was accepted without conditional writes
	Conditional  string     `json:"conditional"`            // what the probe found
	Error        string     `json:"error,omitempty"`        // why it does not answer now
	Since        *time.Time `json:"down_since,omitempty"`   // since when it does not; nil: it answers
	FullSince    *time.Time `json:"full_since,omitempty"`   // since when the store is out of space or quota
	Detail       string     `json:"error_detail,omitempty"` // the underlying error
	// Local means that the bucket is in memory or inside the data directory, and is lost with the node.
	Local bool `json:"local,omitempty"`
}

// Replica is one node that holds a volume.
type Replica struct {
	Node   string `json:"node"`
	InSync bool   `json:"in_sync"` // it is online, and has everything that was acknowledged at quorum
	LSN    uint64 `json:"lsn"`     // it has synced everything up to here, as far as the node that is asked knows
	// Lagging means that the owner has no connection to it, or is dropping it from the in-sync set.
	// Only the owner reports that.
	Lagging bool `json:"lagging,omitempty"`
}

// Portal is one address at which initiators connect.
type Portal struct {
	Listen    string `json:"listen"` // the address it really listens on
	Advertise string `json:"advertise,omitempty"`
	Transport string `json:"transport"` // what is served there: auto, tcp or iser
	// Redirect is "owner" if who logs in is sent to the node that serves the target's volumes.
	Redirect string `json:"redirect,omitempty"`
	// Provider is what carries iSER: auto (also if empty), verbs or iwarp.
	Provider string `json:"provider,omitempty"`
}

// A node keeps its latest KeptEvents events, and as many earlier warnings and errors. Its Status has
// the latest StatusEvents.
const (
	KeptEvents   = 256
	StatusEvents = 20
)

// Event is something an operator wants to know of later.
type Event struct {
	Time     time.Time `json:"time"`
	Severity string    `json:"severity"`
	Type     string    `json:"type"`
	Volume   string    `json:"volume,omitempty"` // name, or UUID if it is gone
	Text     string    `json:"text"`
	Node     string    `json:"node,omitempty"` // in lists of all nodes
}

// Policy is a volume's persistence policy, by the names of the levels.
type Policy struct {
	Ack     string `json:"ack"`
	Flush   string `json:"flush"`
	OnUnmet string `json:"on_unmet"`
	// RecoveryPointSeconds is how old dirty data may get. 0 is the node's cache.object_age.
	RecoveryPointSeconds float64 `json:"recovery_point_seconds,omitempty"`
}

// Watermark is the LSN below which every write has reached a level.
type Watermark struct {
	LSN  uint64     `json:"lsn"`
	Time *time.Time `json:"time"` // when that LSN reached the level; null: none did yet
}

// Watermarks of a volume.
type Watermarks struct {
	Acked  Watermark `json:"acked"`
	Local  Watermark `json:"local"`
	Quorum Watermark `json:"quorum"`
	Object Watermark `json:"object"`
}

// Volume describes a volume.
type Volume struct {
	Name             string     `json:"name"`
	UUID             string     `json:"uuid"`
	SizeBytes        int64      `json:"size_bytes"`
	BlockSize        int32      `json:"block_size"`
	Policy           Policy     `json:"policy"`
	WriteThrough     bool       `json:"write_through"` // an initiator switched the write cache off
	Contract         string     `json:"contract"`
	ContractMet      bool       `json:"contract_met"`
	State            string     `json:"state"`
	Reason           string     `json:"reason,omitempty"`
	Epoch            uint64     `json:"epoch"`
	Generation       uint64     `json:"generation"`
	Watermarks       Watermarks `json:"watermarks"`
	DirtyBytes       int64      `json:"dirty_bytes"`
	DirtyBudgetBytes int64      `json:"dirty_budget_bytes"`
	OldestDirty      *time.Time `json:"oldest_dirty"`
	Forecast         Forecast   `json:"forecast"`
	// WritersSlowed: more than 80 % of the dirty budget are used, and each write waits for up to 25 ms.
	WritersSlowed      bool       `json:"writers_slowed"`
	WritersSlowedSince *time.Time `json:"writers_slowed_since,omitempty"`
	ObjectBytes        int64      `json:"object_bytes"`
	LastObjectError    string     `json:"last_object_error,omitempty"`
	BucketDamage       string     `json:"bucket_damage,omitempty"`         // what is known to be missing or corrupt
	DestageFailing     *time.Time `json:"destage_failing_since,omitempty"` // since when destage fails; nil: it does not
	BucketDownSince    *time.Time `json:"bucket_down_since,omitempty"`     // since when its bucket does not answer; nil: it answers
	BucketFullSince    *time.Time `json:"bucket_full_since,omitempty"`     // since when its store is out of space or quota
	Bucket             string     `json:"bucket"`
	Created            time.Time  `json:"created"`
	Owner              string     `json:"owner,omitempty"`    // node that serves the volume, in a cluster
	Replicas           []Replica  `json:"replicas,omitempty"` // nodes that hold it, in a cluster
	Mappings           []Mapping  `json:"mappings"`
	// PreferredOwner is the node that "volume move" has chosen.
	PreferredOwner     string `json:"preferred_owner,omitempty"`
	PreferredOwnerName string `json:"preferred_owner_name,omitempty"`
	// Relocations counts the LSNs that only moved data in the bucket, since the node opened the volume.
	Relocations uint64 `json:"relocations,omitempty"`
	// Reservations are nil while no initiator is registered.
	Reservations *Reservations  `json:"reservations,omitempty"`
	Cache        VolumeCache    `json:"cache,omitzero"`
	Encoding     VolumeEncoding `json:"encoding"`
	Storage      VolumeStorage  `json:"storage"`
	// NAA is the identifier in VPD page 83h: 32 hexadecimal digits, as in /dev/disk/by-id/wwn-0x...
	NAA    string `json:"naa"`
	Labels Labels `json:"labels,omitempty"`
	Limits Limits `json:"limits,omitzero"`
	// WantedPolicy is set while Policy is weaker than at another site, because this one is no cluster.
	WantedPolicy *Policy `json:"wanted_policy,omitempty"`
	// Protected volumes cannot be deleted, purged or rolled back. See Protector.
	Protected bool `json:"protected,omitempty"`
	// Trash is nil unless the volume is deleted and waits for its purge.
	Trash *Trash `json:"trash,omitempty"`
	// ThrottledSeconds is for how long the limits have kept commands waiting, since the owner started.
	ThrottledSeconds float64 `json:"throttled_seconds,omitempty"`
	Load             Load    `json:"load,omitzero"`
	// Diagnosis is nil unless the node that answers serves the volume.
	Diagnosis *Diagnosis `json:"diagnosis,omitempty"`

	DestageStalled bool        `json:"destage_stalled,omitempty"` // no upload has completed for two minutes
	OwnerName      string      `json:"owner_name,omitempty"`
	Survives       Survival    `json:"survives,omitzero"`
	LostWrites     *LostWrites `json:"lost_writes,omitempty"` // nil once acknowledged

	Recovery []RecoveryCheck `json:"recovery,omitempty"` // of the bucket, and then of each mirror

	RecoveryPoint RecoveryPoint  `json:"recovery_point,omitzero"`
	Mirrors       []VolumeMirror `json:"mirrors,omitempty"`

	Snapshots VolumeSnapshots `json:"snapshots"`
	Origin    *Origin         `json:"origin,omitempty"` // nil unless it is a clone that needs its parent

	Import           *VolumeImport     `json:"import,omitempty"` // nil unless it was imported with --update
	UnfinishedImport *UnfinishedImport `json:"unfinished_import,omitempty"`

	History HistoryWindow `json:"history,omitzero"`
	// AsOf is the time of the state chosen, in the reply to a clone or rollback at a past time.
	AsOf time.Time `json:"as_of,omitzero"`
}

// Reservations are the persistent reservations of a volume: what initiators have agreed on by PERSISTENT RESERVE OUT.
type Reservations struct {
	Type           string       `json:"type"`            // of the reservation, in the words of SPC-4; none: registrations only
	SurviveRestart bool         `json:"survive_restart"` // APTPL
	Registrants    []Registrant `json:"registrants"`
}

// Registrant is a path of an initiator that is registered.
type Registrant struct {
	Initiator   string `json:"initiator"`
	ISID        string `json:"isid"`
	Target      string `json:"target"`
	PortalGroup uint16 `json:"portal_group"`
	Key         string `json:"key"` // hexadecimal, with 0x
	Holder      bool   `json:"holder"`
}

// String says who holds what.
func (r Reservations) String() string {
	var holders, others []string
	for _, g := range r.Registrants {
		who := fmt.Sprintf("%s (key %s)", g.Initiator, g.Key)
		if g.Holder {
			holders = append(holders, who)
		} else {
			others = append(others, who)
		}
	}
	var parts []string
	if holders != nil {
		parts = append(parts, fmt.Sprintf("%s, held by %s", r.Type, strings.Join(holders, ", ")))
	}
	if others != nil {
		parts = append(parts, "registered: "+strings.Join(others, ", "))
	}
	return strings.Join(parts, "; ")
}

// Mapping is one place where a volume is mapped.
type Mapping struct {
	Target   string `json:"target"`
	LUN      uint16 `json:"lun"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Host is the initiator of an attachment, and HostName its name, if it has one.
	Host     string `json:"host,omitempty"`
	HostName string `json:"host_name,omitempty"`
}

// CreateVolume asks for a new volume.
type CreateVolume struct {
	Name             string  `json:"name"`
	SizeBytes        int64   `json:"size_bytes"`
	BlockSize        int32   `json:"block_size"`         // 0: 512
	Ack              string  `json:"ack"`                // empty: the default
	Flush            string  `json:"flush"`              // empty: the default, or ack if that is higher
	OnUnmet          string  `json:"on_unmet"`           // empty: block
	DirtyBudgetBytes int64   `json:"dirty_budget_bytes"` // 0: the node's default
	Target           string  `json:"target"`             // map it there; the target is created if it is not there
	LUN              *int    `json:"lun"`                // nil: the lowest free number
	Labels           *Labels `json:"labels,omitempty"`   // a pointer keeps this type comparable
	Compress         *bool   `json:"compress,omitempty"` // nil: on, once the upgrade is finalized
	Encrypt          bool    `json:"encrypt,omitempty"`
	Limits           Limits  `json:"limits,omitzero"` // a burst of 0 is 1 second

	RecoveryPointSeconds float64 `json:"recovery_point_seconds,omitempty"` // 0: the node's default
	HistorySeconds       float64 `json:"history_seconds,omitempty"`        // 0: off
	Cache                string  `json:"cache,omitempty"`                  // empty: CacheAuto
	Protected            bool    `json:"protected,omitempty"`
	// Unencrypted opts out of encryption.default. A false Encrypt does not, because clients send it unasked.
	Unencrypted bool `json:"unencrypted,omitempty"`
}

// CloneVolume asks for a clone. Omitted policy fields are the parent's.
type CloneVolume struct {
	Snapshot         string `json:"snapshot"` // empty: the volume's current content
	Name             string `json:"name"`
	SizeBytes        int64  `json:"size_bytes"` // 0: the snapshot's; it may be larger
	Ack              string `json:"ack"`
	Flush            string `json:"flush"`
	OnUnmet          string `json:"on_unmet"`
	DirtyBudgetBytes int64  `json:"dirty_budget_bytes"` // 0: the node's default
	Target           string `json:"target"`             // as in CreateVolume
	LUN              *int   `json:"lun"`
	Labels           Labels `json:"labels,omitempty"`
	Limits           Limits `json:"limits,omitzero"` // as in CreateVolume; the parent's are not inherited

	RecoveryPointSeconds *float64 `json:"recovery_point_seconds,omitempty"` // 0: the node's default

	At *time.Time `json:"at,omitempty"` // a time in the volume's history, instead of Snapshot

	Compress       *bool   `json:"compress,omitempty"`        // nil: as the parent
	HistorySeconds float64 `json:"history_seconds,omitempty"` // 0: off
	Cache          string  `json:"cache,omitempty"`           // empty: CacheAuto
	Protected      bool    `json:"protected,omitempty"`
}

// ExportedVolume is the settings of a volume. The UUID identifies it; the name is for readers.
type ExportedVolume struct {
	UUID             string `json:"uuid"`
	Name             string `json:"name"`
	Policy           Policy `json:"policy"`
	DirtyBudgetBytes int64  `json:"dirty_budget_bytes"` // 0: the node's default
	Pinned           bool   `json:"pinned,omitempty"`
	Protected        bool   `json:"protected,omitempty"`
	Labels           Labels `json:"labels,omitempty"`
	Limits           Limits `json:"limits,omitzero"`
	Trash            *Trash `json:"trash,omitempty"`
}

// ChangeVolume changes what is not nil.
type ChangeVolume struct {
	SizeBytes        *int64  `json:"size_bytes"`
	Ack              *string `json:"ack"`
	Flush            *string `json:"flush"`
	OnUnmet          *string `json:"on_unmet"`
	DirtyBudgetBytes *int64  `json:"dirty_budget_bytes"`
	Cache            *string `json:"cache,omitempty"` // CacheAuto or CachePinned
	Compress         *bool   `json:"compress,omitempty"`

	RecoveryPointSeconds *float64 `json:"recovery_point_seconds,omitempty"` // 0: the node's default
	HistorySeconds       *float64 `json:"history_seconds,omitempty"`        // for how long past states are kept; 0: off

	// See Limits.
	MaxIOPS           *int64   `json:"max_iops,omitempty"`
	MaxBytesPerSecond *int64   `json:"max_bytes_per_second,omitempty"`
	BurstSeconds      *float64 `json:"burst_seconds,omitempty"`
}

// DeleteVolume says how a volume is deleted.
type DeleteVolume struct {
	// Lost deletes a volume although not all of it is in its bucket, and, in a cluster, no node that has it is there: the bucket keeps what it has.
	Lost  bool `json:"lost,omitempty"`
	Purge bool `json:"purge"` // its objects in the bucket go too
	// PurgeAfterSeconds renames the volume and keeps it in the trash for that long, and while it has
	// retained snapshots. Then it is purged. See TrashService.
	PurgeAfterSeconds *float64 `json:"purge_after_seconds,omitempty"`
}

// WaitVolume asks for a persistence barrier.
type WaitVolume struct {
	Level          string  `json:"level"`
	TimeoutSeconds float64 `json:"timeout_seconds"`
}

// RestoreVolume asks to take a volume over from a bucket.
type RestoreVolume struct {
	From   string `json:"from"`   // bucket URL
	Volume string `json:"volume"` // UUID or name
	As     string `json:"as"`     // new name; empty: as it was
	// AllowLoss restores what is readable of a volume with missing or corrupt objects.
	AllowLoss bool `json:"allow_loss,omitempty"`
	// NewIdentity gives the volume a new NAA and serial number, which later restores keep.
	NewIdentity bool `json:"new_identity,omitempty"`
	// Force restores from a mirror although its site is still running.
	Force bool `json:"force,omitempty"`
}

// Restored says what a restore reached.
type Restored struct {
	Volume     Volume    `json:"volume"`
	LSN        uint64    `json:"lsn"`
	Time       time.Time `json:"time"`
	Epoch      uint64    `json:"epoch"`
	Generation uint64    `json:"generation"`
	Objects    int       `json:"objects"`
	Gap        string    `json:"gap"`

	BeyondCut     int    `json:"beyond_cut"`               // objects left out because they follow a hole
	Loss          string `json:"loss,omitempty"`           // what was left out or is unreadable
	PolicyWarning string `json:"policy_warning,omitempty"` // why the policy may differ from the previous one
}

// Target describes a target.
type Target struct {
	Name     string `json:"name"`
	LUNs     []LUN  `json:"luns"`
	ACLs     []ACL  `json:"acls"`
	Open     bool   `json:"open"` // every initiator may log in
	Sessions int    `json:"sessions"`
	// Host is the initiator whose attachments the target holds. See AttachService.
	Host     string `json:"host,omitempty"`
	HostName string `json:"host_name,omitempty"` // see HostService
}

// LUN is a mapped volume.
type LUN struct {
	Number   uint16 `json:"number"`
	Volume   string `json:"volume"`
	UUID     string `json:"uuid"`
	ReadOnly bool   `json:"read_only,omitempty"`
	// Exclusive is as in AttachVolume.
	Exclusive bool `json:"exclusive,omitempty"`
	// These are set if the LUN presents a snapshot of the volume.
	Snapshot     string `json:"snapshot,omitempty"`
	SnapshotUUID string `json:"snapshot_uuid,omitempty"`
	SnapshotNAA  string `json:"snapshot_naa,omitempty"`
	From         string `json:"from,omitempty"` // as in MapLUN
}

// Disk names what the LUN presents: VOLUME, or VOLUME@SNAPSHOT.
func (l LUN) Disk() string { return strings.TrimSuffix(l.Volume+"@"+l.Snapshot, "@") }

// ACL is an entry that lets an initiator in. Secrets are never part of it.
type ACL struct {
	Initiator  string `json:"initiator"`
	CHAPUser   string `json:"chap_user,omitempty"`
	MutualUser string `json:"mutual_user,omitempty"`
	// Rotating reports that the previous CHAP secret is still accepted.
	Rotating bool `json:"rotating,omitempty"`
	// Replaced is the entry that AddACL replaced; nil: there was none.
	Replaced *ACL `json:"replaced,omitempty"`
}

// CreateTarget asks for a new target.
type CreateTarget struct {
	Name string `json:"name"`
}

// MapLUN asks to map a volume, or VOLUME@SNAPSHOT, which is always read-only.
type MapLUN struct {
	Volume   string `json:"volume"`
	LUN      *int   `json:"lun"` // nil: the lowest free number
	ReadOnly bool   `json:"read_only,omitempty"`
	// From is the URL of another site's bucket that has the snapshot. It needs RoleAdmin.
	From string `json:"from,omitempty"`
}

// AddACL lets an initiator in, or replaces its entry.
type AddACL struct {
	Initiator    string `json:"initiator"`
	CHAPUser     string `json:"chap_user"` // empty: no authentication
	CHAPSecret   []byte `json:"chap_secret"`
	MutualUser   string `json:"mutual_user"`
	MutualSecret []byte `json:"mutual_secret"`
}

// Session is a session of an initiator.
type Session struct {
	Target      string    `json:"target"`
	Initiator   string    `json:"initiator"`
	ISID        string    `json:"isid"` // 12 hexadecimal digits
	TSIH        uint16    `json:"tsih"`
	Discovery   bool      `json:"discovery"`
	Transport   string    `json:"transport"`
	Started     time.Time `json:"started"`
	Running     int       `json:"running"`             // commands under way
	Commands    uint64    `json:"commands"`            // so far
	Connections []string  `json:"connections"`         // addresses of the initiator
	Alias       string    `json:"alias,omitempty"`     // as the initiator sent it
	Node        string    `json:"node,omitempty"`      // in lists of all nodes
	HostName    string    `json:"host_name,omitempty"` // see HostService

	Provider string `json:"provider,omitempty"` // of an iSER session: verbs or iwarp
	Device   string `json:"device,omitempty"`   // with verbs: the RDMA adapter
	Link     string `json:"link,omitempty"`     // with verbs: RoCE, InfiniBand or iWARP

	// GuestLUNs are the LUNs that the session has used, if its initiator logs in once for each disk, as QEMU does.
	GuestLUNs []uint16 `json:"guest_luns,omitempty"`

	Load HostLoad `json:"load,omitzero"`
	// Unresponsive means that the initiator has sent nothing for over 10 seconds, and has not answered a ping.
	Unresponsive bool `json:"unresponsive,omitempty"`
}

// BucketVolume is what a bucket alone tells of a volume.
type BucketVolume struct {
	Name        string     `json:"name"`
	UUID        string     `json:"uuid"`
	SizeBytes   int64      `json:"size_bytes"`
	BlockSize   int32      `json:"block_size"`
	Epoch       uint64     `json:"epoch"`
	Generation  uint64     `json:"generation"`
	LSN         uint64     `json:"lsn"`  // what a restore would reach now
	Time        *time.Time `json:"time"` // of that LSN
	Checkpoint  string     `json:"checkpoint,omitempty"`
	Objects     int        `json:"objects"`
	Bytes       int64      `json:"bytes"`
	Unreachable int        `json:"unreachable"` // objects that are not part of the log
	Damaged     []string   `json:"damaged"`
	Error       string     `json:"error,omitempty"` // why the log could not be read to its end

	CutAt     string  `json:"cut_at,omitempty"` // key of the hole at which the readable log ends
	BeyondCut int     `json:"beyond_cut"`       // objects after it, which a restore leaves out
	Policy    *Policy `json:"policy,omitempty"` // nil if none is recorded

	Format         int    `json:"format"` // the highest object format read
	Encrypted      bool   `json:"encrypted"`
	MasterKey      string `json:"master_key,omitempty"`      // ID of the key that a restore needs
	CorruptGarbage int    `json:"corrupt_garbage,omitempty"` // corrupt objects that nothing needs
	Authenticated  bool   `json:"authenticated,omitempty"`   // that key was given, and what was read is authentic

	Snapshots []Snapshot    `json:"snapshots,omitempty"`
	Origin    *Origin       `json:"origin,omitempty"`
	History   HistoryWindow `json:"history,omitzero"`

	Deleted bool `json:"deleted"` // its last owner deleted it without a purge; it can be restored
	Purging bool `json:"purging"` // a purge has begun and has objects left to delete; it cannot be restored

	Obstacles []string `json:"obstacles,omitempty"` // why a restore would fail
	// Importing means that the volume's first import is unfinished, and that there is no other obstacle.
	Importing bool `json:"importing,omitempty"`

	// Holds is what its log records against a purge: "protected", "retained_snapshots" and "purge_after".
	Holds []string `json:"holds,omitempty"`
}
