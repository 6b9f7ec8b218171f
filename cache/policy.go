package cache

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/isergate/isergate/objectstore"
)

// Level is a persistence level: where an acknowledged write lives. Levels are
// ordered, weakest first.
type Level uint8

// The persistence levels.
const (
	Memory Level = 1 // the owner's RAM
	Local  Level = 2 // the owner's journal, synced
	Quorum Level = 3 // the journals, synced, of every in-sync node, and of a majority of the placement
	Object Level = 4 // the object store, in order
)

var levelNames = map[Level]string{Memory: "memory", Local: "local", Quorum: "quorum", Object: "object"}

// String returns the level's name as used on the command line.
func (l Level) String() string {
	if s, ok := levelNames[l]; ok {
		return s
	}
	return fmt.Sprintf("Level(%d)", uint8(l))
}

// ParseLevel is the inverse of String.
func ParseLevel(s string) (Level, error) {
	for l, name := range levelNames {
		if strings.EqualFold(name, s) {
			return l, nil
		}
	}
	return 0, fmt.Errorf("invalid persistence level %q: use memory, local, quorum or object", s)
}

// MarshalText implements encoding.TextMarshaler.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *Level) UnmarshalText(b []byte) (err error) { *l, err = ParseLevel(string(b)); return err }

// OnUnmet says what happens while a level that the policy asks for cannot be reached.
type OnUnmet uint8

// What happens while a level cannot be reached.
const (
	Block   OnUnmet = 0 // commands wait, then end with BUSY and are tried again
	Error   OnUnmet = 1 // commands end with an error
	Degrade OnUnmet = 2 // commands are acknowledged at the highest level reached, and that is announced
)

var onUnmetNames = map[OnUnmet]string{Block: "block", Error: "error", Degrade: "degrade"}

// String returns the name as used on the command line.
func (u OnUnmet) String() string {
	if s, ok := onUnmetNames[u]; ok {
		return s
	}
	return fmt.Sprintf("OnUnmet(%d)", uint8(u))
}

// ParseOnUnmet is the inverse of String.
func ParseOnUnmet(s string) (OnUnmet, error) {
	for u, name := range onUnmetNames {
		if strings.EqualFold(name, s) {
			return u, nil
		}
	}
	return 0, fmt.Errorf("invalid on-unmet rule %q: use block, error or degrade", s)
}

// MarshalText implements encoding.TextMarshaler.
func (u OnUnmet) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (u *OnUnmet) UnmarshalText(b []byte) (err error) { *u, err = ParseOnUnmet(string(b)); return err }

// Policy is a volume's persistence policy. All that an initiator is told about
// caching is derived from it.
type Policy struct {
	Ack     Level   `json:"ack" yaml:"ack"`     // reached before a plain write is acknowledged
	Flush   Level   `json:"flush" yaml:"flush"` // reached before a flush or a FUA write is acknowledged; >= Ack
	OnUnmet OnUnmet `json:"on_unmet" yaml:"on_unmet"`
	// RecoveryPoint is how old dirty data may get. With 0, uploads begin at Options.MaxObjectAge.
	RecoveryPoint time.Duration `json:"recovery_point_ns,omitempty" yaml:"recovery_point,omitempty"`
}

// The range of a recovery point.
const (
	minRecoveryPoint = time.Second
	maxRecoveryPoint = 24 * time.Hour
)

// DefaultPolicy is that of a one-node gateway.
var DefaultPolicy = Policy{Ack: Local, Flush: Local, OnUnmet: Block}

// ClusterPolicy is that of a volume that several nodes hold.
var ClusterPolicy = Policy{Ack: Quorum, Flush: Quorum, OnUnmet: Block}

// Validate reports every fault of the policy for a node with or without a cluster.
func (p Policy) Validate(clustered bool) error {
	var faults []string
	for _, l := range []struct {
		what  string
		level Level
	}{{"ack", p.Ack}, {"flush", p.Flush}} {
		if _, ok := levelNames[l.level]; !ok {
			faults = append(faults, fmt.Sprintf("%s is not a persistence level", l.what))
		}
		if l.level == Quorum && !clustered {
			faults = append(faults, fmt.Sprintf("%s=quorum needs a cluster, and this node has none: use local or object", l.what))
		}
	}
	if p.Flush < p.Ack {
		faults = append(faults, fmt.Sprintf("flush=%s is weaker than ack=%s: the flush level must be at least the ack level", p.Flush, p.Ack))
	}
	if _, ok := onUnmetNames[p.OnUnmet]; !ok {
		faults = append(faults, "on-unmet is not block, error or degrade")
	}
	if d := p.RecoveryPoint; d != 0 && (d < minRecoveryPoint || d > maxRecoveryPoint) {
		faults = append(faults, fmt.Sprintf("invalid recovery point %s: use 1s to 24h, or 0 for the default", d))
	}
	if faults != nil {
		return fmt.Errorf("persistence policy: %s", strings.Join(faults, "; "))
	}
	return nil
}

// Sentence is the contract in plain words.
func (p Policy) Sentence() string { return p.SentenceOn(Media{}) }

// SentenceFor is Sentence for a volume in the given bucket. It promises less if the bucket would
// be lost with the gateway whose data directory is dataDir.
func (p Policy) SentenceFor(bucketURL, dataDir string) string {
	return p.SentenceOn(Media{BucketURL: bucketURL, DataDir: dataDir})
}

// Media says where a node keeps a volume's data.
type Media struct {
	BucketURL, DataDir string
	// DataInMemory and JournalInMemory mean that a reboot empties that directory.
	DataInMemory, JournalInMemory bool
}

// SentenceOn is Sentence, without the promises that the media cannot keep.
func (p Policy) SentenceOn(m Media) string {
	const inMemory = "survives a crash of the gateway but not a reboot, because a directory of this node is in memory (tmpfs)"
	local := "is synced to this node's journal, and survives a crash or power loss of the node"
	if m.DataInMemory || m.JournalInMemory {
		local = "is in this node's journal, and " + inMemory
	}
	l, err := objectstore.ParseURL(m.BucketURL)
	embedded := err == nil && l.Scheme == "file" && inside(l.Dir, m.DataDir)
	switch {
	case err == nil && l.Scheme == "mem":
		return p.sentence(local, "is in the bucket") + " The bucket is in memory: whatever the policy, the volume's data is lost when the gateway stops."
	case embedded && m.DataInMemory:
		return p.sentence(local, "is in a bucket inside the data directory, and "+inMemory)
	case embedded:
		return p.sentence(local, "is in a bucket inside the data directory, and survives a crash or power loss but not the loss of that directory")
	}
	return p.sentence(local, "is in the object store, and survives the loss of the whole gateway")
}

// flushedInFailover says whether a flush protects writes against a failover.
func (p Policy) flushedInFailover() string {
	if p.Flush < Quorum || p.OnUnmet == Degrade {
		return "even if they were flushed"
	}
	return "unless they were flushed"
}

// inside reports whether path lies in dir. It does not access path, which may be on a hung mount.
func inside(path, dir string) bool {
	under := func(dir string, err error) bool {
		rel, relErr := filepath.Rel(dir, path)
		return err == nil && relErr == nil && filepath.IsLocal(rel)
	}
	dir, err := filepath.Abs(dir)
	return under(dir, err) || under(filepath.EvalSymlinks(dir))
}

func (p Policy) sentence(local, object string) string {
	where := map[Level]string{
		Memory: "is in this node's memory, and survives nothing but a network interruption",
		Local:  local,
		Quorum: "is synced to the journal of every in-sync node, and survives the loss of any minority of nodes",
		Object: object,
	}
	unmet := map[OnUnmet]string{
		Block:   "If a level is unavailable, commands that need it wait.",
		Error:   "If a level is unavailable, commands that need it fail after a timeout (cache.unmet_after, 10 s by default).",
		Degrade: "If a level is unavailable, commands that need it complete at the available level after an initial timeout (cache.unmet_after, 10 s by default), and the volume reports its durability as not met.",
	}
	s := "A write is acknowledged when it " + where[p.Ack] + "."
	if p.Flush != p.Ack {
		s += " A flush or FUA write returns when the data " + where[p.Flush] + "."
	}
	switch {
	case p.Ack == Object:
	case p.RecoveryPoint > 0:
		s += fmt.Sprintf(" Writes are due in the bucket within the recovery point of %s.", p.RecoveryPoint)
	default:
		s += " Writes are sent to the bucket within the default recovery point (cache.object_age, 5 s by default)."
	}
	return s + " " + unmet[p.OnUnmet]
}

// LSN numbers the writes of one volume, from 1, in the order in which they took
// effect.
type LSN uint64

// Watermark is the highest LSN below which every write has reached a level.
type Watermark struct {
	LSN  LSN       `json:"lsn"`
	Time time.Time `json:"time"` // when that LSN reached the level; zero if never
}

// Watermarks of a volume, by level. Acked >= what any initiator was told.
type Watermarks struct {
	Acked  Watermark `json:"acked"`
	Local  Watermark `json:"local"`
	Quorum Watermark `json:"quorum"` // stays zero on a node without a cluster
	Object Watermark `json:"object"`
}

// Effective is the policy in force when an initiator may have switched the write
// cache off.
func (p Policy) Effective(writeThrough bool) Policy {
	if writeThrough {
		p.Ack = p.Flush
	}
	return p
}
