package cache

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options configures an Engine. A zero value means the default. Sizes are bytes.
type Options struct {
	Dir  string    // the engine's directory; it is made if missing. The caller holds a lock on it
	FS   vfs.FS    // default: the operating system's
	Node uuid.UUID // the writer identity that objects carry; required

	// JournalDir and ReadCacheDir take the place of Dir for the directory "journal" and the file
	// "readcache". The caller locks them, and makes sure that their disks are mounted.
	JournalDir, ReadCacheDir string

	JournalBytes         int64 // default 4 GiB; at least four segments
	SegmentBytes         int64 // default 64 MiB
	ArenaBytes           int64 // landing and read buffers; default 256 MiB. Objects on their way to one bucket take up to half as much
	MapMemoryBytes       int64 // home map pages of all volumes; default 128 MiB
	ReadCacheBytes       int64 // on local media; default 4 GiB, negative: none
	ReadCacheMemoryBytes int64 // default 128 MiB

	DirtyBudget       int64         // per volume that names none; default a quarter of the journal
	MaxObjectBytes    int64         // payload that closes an object; default 8 MiB
	MaxObjectAge      time.Duration // age that closes an object; default 5 s
	DestageParallel   int           // PUTs in flight per volume; default 8
	BucketRequests    int           // requests that each bucket runs at a time; read-ahead leaves a quarter free; default 32
	CheckpointObjects int           // objects between two checkpoints in the bucket, more if the map is large; default 256

	// DestageParallelMax is how far a volume's uploads widen while they are behind and that helps. The
	// default is 32, or DestageParallel if that is set.
	DestageParallelMax int
	// DestageSpareBytes is each bucket's memory for uploads beyond DestageParallel, and is held only
	// while they run. The default is half of ArenaBytes; negative: none.
	DestageSpareBytes int64

	Collection CollectionOptions
	Scrub      ScrubOptions
	Mirrors    Mirrors // may be nil

	// FormatLevel selects the stored formats: 2, the default, to 9. See Engine.RaiseFormatLevel.
	FormatLevel int
	// MasterKeys wraps the data keys of encrypted volumes. Its keys may change at any time.
	MasterKeys *volumelog.KeyRing

	// DestageRate returns how many bytes per second all volumes together may put to their buckets now; 0 is no limit. It is asked often,
	// concurrently. Default: no limit.
	DestageRate func() int64

	UnmetAfter  time.Duration // how long a level may be out of reach before the contract counts as unmet; default 10 s
	CommandWait time.Duration // how long one command may wait; default 20 s, below the 30 s of Linux's SCSI timer

	// HomeStore replaces the embedded key-value store of the home maps; tests use it.
	HomeStore homemap.Store
	// PrivateMapExtents is the size above which a map rests on the bucket's layers, at format level 5.
	// The default is 16,384, one part of a layer; tests lower it. Below 256, the parts of
	// layers and the merges that run in the background become tiny too.
	PrivateMapExtents int
	// HotMemoryBytes is for tests. Unless it is 0, the memory admits every block that is read from
	// the read cache's disk, and holds only so many bytes of them. Negative: none.
	HotMemoryBytes int64
	// Clock replaces time.Now as the wall clock that dates writes; tests use it.
	Clock func() time.Time

	// OnServing is called when a replica begins to serve its volume, and when it gains enough copies
	// for level quorum. It must not block, and may be nil.
	OnServing func(uuid.UUID)
	// OnUploadWanted is called when a replica needs its owner to upload, to free the journal. Likewise.
	OnUploadWanted func(uuid.UUID)

	// Jobs is the gateway's scheduler, which lists the engine's background work. Other programs leave it nil.
	Jobs *jobs.Scheduler

	Events     func(Event)           // called without locks held, by several goroutines at once; must not block; default: none
	Registerer prometheus.Registerer // default: none
	Logger     *slog.Logger          // default: slog.Default()
}

// MinDirtyBudget is the smallest dirty budget of a volume: it holds the largest command.
const MinDirtyBudget = 16 << 20

// journalKeepsFree is what the journal leaves of the file system in bytes: the home maps stop at their reserve (512 MiB), and grow until then.
const journalKeepsFree = 768 << 20

const (
	minVolumeBytes = 1 << 20
	maxVolumeBytes = 64 << 40
	sectorBytes    = 512
	blockBytes     = 4096 // of the journal
)

// EnsureDefaults fills in what is zero.
func (o *Options) EnsureDefaults() {
	def := func(p *int64, v int64) {
		if *p == 0 {
			*p = v
		}
	}
	o.JournalDir, o.ReadCacheDir = cmp.Or(o.JournalDir, o.Dir), cmp.Or(o.ReadCacheDir, o.Dir)
	def(&o.JournalBytes, 4<<30)
	def(&o.SegmentBytes, 64<<20)
	def(&o.ArenaBytes, 256<<20)
	def(&o.MapMemoryBytes, 128<<20)
	def(&o.ReadCacheBytes, 4<<30)
	def(&o.ReadCacheMemoryBytes, 128<<20)
	def(&o.DirtyBudget, o.JournalBytes/4)
	def(&o.MaxObjectBytes, 8<<20)
	if o.MaxObjectAge == 0 {
		o.MaxObjectAge = 5 * time.Second
	}
	def(&o.DestageSpareBytes, o.ArenaBytes/2)
	o.DestageParallelMax = cmp.Or(o.DestageParallelMax, o.DestageParallel, 32)
	if o.DestageParallel == 0 {
		o.DestageParallel = 8
	}
	if o.BucketRequests == 0 {
		o.BucketRequests = 32
	}
	if o.CheckpointObjects == 0 {
		o.CheckpointObjects = 256
	}
	if o.UnmetAfter == 0 {
		o.UnmetAfter = 10 * time.Second
	}
	if o.CommandWait == 0 {
		o.CommandWait = 20 * time.Second
	}
	o.PrivateMapExtents = cmp.Or(o.PrivateMapExtents, 1<<14)
	o.Collection.ensureDefaults()
	o.FormatLevel = cmp.Or(o.FormatLevel, volumelog.Format2)
	if o.FS == nil {
		o.FS = vfs.OS()
	}
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Events == nil {
		o.Events = func(Event) {}
	}
}

// Validate reports every fault at once. Call it after EnsureDefaults.
func (o *Options) Validate() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(o.Dir == "", "no directory for the cache")
	fault(o.Node == uuid.Nil, "no node identity")
	fault(o.SegmentBytes < 1<<20 || o.SegmentBytes%blockBytes != 0, "journal segment size %d: at least 1 MiB and a multiple of 4 KiB", o.SegmentBytes)
	fault(o.JournalBytes < 4*o.SegmentBytes, "journal size %d: at least four segments of %d bytes", o.JournalBytes, o.SegmentBytes)
	fault(o.ArenaBytes < 64<<10, "arena size %d: at least 64 KiB", o.ArenaBytes)
	fault(o.MapMemoryBytes < 1<<20, "map memory %d: at least 1 MiB", o.MapMemoryBytes)
	fault(o.DirtyBudget < 0, "dirty budget %d is negative", o.DirtyBudget)
	fault(o.MaxObjectBytes < 64<<10 || o.MaxObjectBytes > 256<<20, "object size %d: 64 KiB to 256 MiB", o.MaxObjectBytes)
	fault(o.MaxObjectAge < 0 || o.UnmetAfter < 0 || o.CommandWait < 0 || o.Collection.Idle < 0, "a duration is negative")
	fault(o.DestageParallel < 1 || o.DestageParallel > 256, "%d parallel PUTs: 1 to 256", o.DestageParallel)
	fault(o.DestageParallelMax < 0 || o.DestageParallelMax > max(256, o.DestageParallel), "at most %d parallel PUTs: 1 to 256", o.DestageParallelMax)
	fault(o.CheckpointObjects < 1, "checkpoint every %d objects: at least 1", o.CheckpointObjects)
	faults = append(faults, checkFormatLevel(cmp.Or(o.FormatLevel, volumelog.Format2)))
	return errors.Join(faults...)
}

// Validate reports every fault of the configuration of a volume.
func (c VolumeConfig) Validate() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(c.ID == uuid.Nil, "volume without a UUID")
	fault(c.BlockSize != 512 && c.BlockSize != 4096, "block size %d: use 512 or 4096", c.BlockSize)
	fault(c.SizeBytes < minVolumeBytes || c.SizeBytes > maxVolumeBytes, "volume size %d: 1 MiB to 64 TiB", c.SizeBytes)
	fault(c.BlockSize > 0 && c.SizeBytes%int64(c.BlockSize) != 0, "volume size %d is not a multiple of the block size %d", c.SizeBytes, c.BlockSize)
	fault(c.Bucket == nil, "volume without a bucket")
	fault(c.DirtyBudget < 0 || (c.DirtyBudget > 0 && c.DirtyBudget < MinDirtyBudget), "dirty budget %d: at least 16 MiB", c.DirtyBudget)
	if err := c.Policy.Validate(c.replicated); err != nil {
		faults = append(faults, err)
	}
	return errors.Join(faults...)
}
