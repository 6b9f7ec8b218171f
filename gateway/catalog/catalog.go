// Package catalog keeps what a node was told to serve: volumes, targets, LUN maps and
// who may log in. DESIGN.md in package gateway states its invariants.
package catalog

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// Limits of a catalogue.
const (
	MaxVolumes       = 4096
	TargetLimit      = MaxVolumes
	MaxTargets       = 1024 // replaces TargetLimit while a cluster has a node of the first release
	MaxACLsPerTarget = 1024
	MaxLUN           = 255
	MinVolumeBytes   = 1 << 20
	MaxVolumeBytes   = 64 << 40
	MinSecretBytes   = 12 // RFC 7143, 12.1.3 asks for 96 bits
	MaxSecretBytes   = 255
)

// Errors of a Store.
var (
	// ErrCorrupt: the catalogue on disk is not what was written. Nothing was changed.
	ErrCorrupt = errors.New("catalog: catalogue is damaged")
	// ErrVersion: the catalogue was written by a newer version of the program.
	ErrVersion = errors.New("catalog: catalogue has an unknown version")
	// ErrUncertain: a change failed at a point where it may or may not be on disk. The store
	// refuses further changes; the next start finds out. If the disk was only full, the store takes
	// the change back once there is room, and continues.
	ErrUncertain = errors.New("catalog: outcome of the last change is unknown")
)

// State is the whole catalogue. It is a value: a Store hands out copies, unless it is Shared.
type State struct {
	Node     uuid.UUID `json:"node"`     // identity of this node for life
	Revision uint64    `json:"revision"` // grows by one with each change
	Volumes  []Volume  `json:"volumes"`
	Targets  []Target  `json:"targets"`
	Buckets  []Bucket  `json:"buckets"`
	// Reservations are there for volumes with which initiators are registered.
	Reservations []Reservations `json:"reservations,omitempty"`
	// Labels are kept by volume. Change them with SetLabels.
	Labels map[uuid.UUID]map[string]string `json:"labels,omitempty"`
	Tokens []Token                         `json:"tokens,omitempty"`
	// Level is the finalized format level, or 0. See Finalized.
	Level uint8 `json:"level,omitempty"`
	// Schedules need a Finalized catalogue.
	Schedules []Schedule `json:"schedules,omitempty"`
	// LUNHistories are sorted by address, and kept by the Store from format level 4 on.
	LUNHistories []*LUNHistory `json:"lun_histories,omitempty"`

	index index
	// SnapshotInfos are sorted by ID. Change them with SetSnapshotInfo.
	SnapshotInfos []SnapshotInfo `json:"snapshot_infos,omitempty"`
	QuotaClaims   []QuotaClaim   `json:"quota_claims,omitempty"`
	Mirrors       []Mirror       `json:"mirrors,omitempty"`
	Hosts         []Host         `json:"hosts,omitempty"`
	Standby       Standby        `json:"standby,omitzero"`
	Settings      Settings       `json:"settings,omitzero"`
}

// Reservations are the persistent reservations of a volume.
type Reservations struct {
	Volume uuid.UUID `json:"volume"`
	reservation.State
}

// Bucket is what is known of a bucket that was attached once, so that a restart
// during an outage of the store knows how to treat it.
type Bucket struct {
	URL string `json:"url"` // canonical form
	// Conditional is what the store does with conditional writes: honoured, ignored
	// or unsupported.
	Conditional string    `json:"conditional"`
	Examined    time.Time `json:"examined"`
}

// Volume is what a volume is opened with, and what was decided about it.
type Volume struct {
	ID           uuid.UUID    `json:"id"`
	Name         string       `json:"name"`
	SizeBytes    int64        `json:"size_bytes"`
	BlockSize    int32        `json:"block_size"`
	Policy       cache.Policy `json:"policy"`
	DirtyBudget  int64        `json:"dirty_budget_bytes"` // 0: the node's default
	WriteThrough bool         `json:"write_through"`      // an initiator switched the write cache off
	Bucket       string       `json:"bucket"`             // URL of the volume's home
	Created      time.Time    `json:"created"`
	// Deleting is set from the moment a deletion was decided until the node has let
	// go of the volume, so that a restart goes on with it.
	Deleting *Deletion `json:"deleting,omitempty"`
	// CacheNotice is nil unless the write cache was enabled after it had been off.
	CacheNotice *CacheNotice `json:"cache_notice,omitempty"`
	// Pinned keeps the whole volume in the read cache of each node that holds it.
	Pinned bool `json:"pinned,omitempty"`
	// Compress applies to new objects. Encrypted is fixed at creation. Both need a Finalized catalogue.
	Compress  bool `json:"compress,omitempty"`
	Encrypted bool `json:"encrypted,omitempty"`

	// These need format level 3.
	Limits   Limits    `json:"limits,omitzero"`
	Identity uuid.UUID `json:"identity,omitzero"` // replaces ID as the source of the NAA and serial number
	Importer uuid.UUID `json:"importer,omitzero"` // the node that began an unfinished import
	Rollback uuid.UUID `json:"rollback,omitzero"` // marks a rollback in progress, which excludes mapping

	// Protected refuses deletion and rollback. It needs format level 4.
	Protected bool `json:"protected,omitempty"`
	// Trash and Retained need format level 4. Retained counts the snapshots that prevent a purge. It
	// is in this record so that retaining one conflicts with a concurrent deletion.
	Trash    Trash `json:"trash,omitzero"`
	Retained int   `json:"retained,omitempty"`
	// Lowered needs format level 4, and level 5 in a cluster.
	Lowered Lowered `json:"lowered,omitzero"`
	// Reverting qualifies Rollback: the volume keeps its LUNs, and refuses I/O. It needs format level 6.
	Reverting bool `json:"reverting,omitempty"`
	// Deferred needs format level 6.
	Deferred Deferred `json:"deferred,omitzero"`
	// Import needs format level 6.
	Import Import `json:"import,omitzero"`
}

// Importing reports whether the volume holds only part of an image, and must not be used.
func (v *Volume) Importing() bool { return v.InFirstImport() || v.Import.Unfinished() }

// Limits bound the load on a volume. A rate of 0 is unlimited.
type Limits struct {
	IOPS           int64         `json:"iops"`
	BytesPerSecond int64         `json:"bytes_per_second"`
	Burst          time.Duration `json:"burst_ns"`
}

// Deletion of a volume that is under way.
type Deletion struct {
	Purge bool `json:"purge"` // its objects in the bucket go too
}

// Target is an iSCSI target: its LUNs, and who may log in.
type Target struct {
	Name string `json:"name"` // IQN, EUI or NAA name, in lower case
	LUNs []LUN  `json:"luns"`
	ACLs []ACL  `json:"acls"`
	// Host is the initiator whose attachments the target holds, and Scope the name prefix of the
	// token that made them. They need format level 4.
	Host  string `json:"host,omitempty"`
	Scope string `json:"scope,omitempty"`
	// Transport is the one that Host is meant to use, unless its name has one. It needs format level 8.
	Transport string `json:"transport,omitempty"`
}

// LUN maps a logical unit number to a volume.
type LUN struct {
	Number   uint16    `json:"number"`
	Volume   uuid.UUID `json:"volume"`
	ReadOnly bool      `json:"read_only,omitempty"` // needs format level 3
	// Snapshot, if set, is presented instead of the volume. It needs format level 3.
	Snapshot MappedSnapshot `json:"snapshot,omitzero"`
	// Exclusive forbids other LUNs of the volume. It needs format level 4.
	Exclusive bool `json:"exclusive,omitempty"`
}

// ACL lets one initiator in.
type ACL struct {
	Initiator string `json:"initiator"`
	CHAP      *CHAP  `json:"chap,omitempty"` // nil: no authentication is asked for
	// Previous is also accepted while the secrets are being rotated.
	Previous *CHAP `json:"previous,omitempty"`
	// Revision counts the replacements of the entry. A node that sees it change ends the initiator's
	// sessions. It needs format level 6.
	Revision uint64 `json:"revision,omitempty"`
}

// CHAP are the credentials of one initiator. The mutual pair is empty for
// one-way authentication.
type CHAP struct {
	User         string `json:"user"`
	Secret       Secret `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret Secret `json:"mutual_secret,omitempty"`
}

// Secret is a CHAP secret. It prints and logs as a placeholder; only the
// catalogue's own encoding holds the bytes.
type Secret []byte

const redacted = "[secret]"

// String returns a placeholder.
func (Secret) String() string { return redacted }

// GoString returns a placeholder.
func (Secret) GoString() string { return redacted }

// Format prints a placeholder whatever the verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(redacted)) }

// LogValue implements slog.LogValuer with a placeholder.
func (Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// Store keeps the catalogue durably. Methods may be called concurrently.
type Store interface {
	// State returns a copy of the latest catalogue.
	State() State
	// Update runs change on a copy of the latest catalogue and, unless change fails, makes the result
	// the latest one. It returns what is then the latest. The change is durable when it returns without an error;
	// with ErrUncertain it may be. The error of change is returned as it is. An implementation may run change more than once.
	Update(change func(*State) error) (State, error)
	// Close releases the store.
	Close() error
}

// Clone returns a deep copy.
func (s State) Clone() State {
	s.index = index{}
	if s.Volumes != nil { // with room for one more, which would otherwise copy them all again
		s.Volumes = append(make([]Volume, 0, len(s.Volumes)+1), s.Volumes...)
	}
	for i := range s.Volumes {
		if d := s.Volumes[i].Deleting; d != nil {
			deletion := *d
			s.Volumes[i].Deleting = &deletion
		}
	}
	s.Labels, s.Tokens = maps.Clone(s.Labels), slices.Clone(s.Tokens)
	s.Buckets, s.Schedules = slices.Clone(s.Buckets), slices.Clone(s.Schedules)
	s.Reservations = slices.Clone(s.Reservations) // what is in them is never written to
	s.LUNHistories = slices.Clone(s.LUNHistories)
	s.SnapshotInfos, s.QuotaClaims = slices.Clone(s.SnapshotInfos), slices.Clone(s.QuotaClaims)
	s.Mirrors = slices.Clone(s.Mirrors) // their secrets are never written to
	s.Targets, s.Hosts = slices.Clone(s.Targets), slices.Clone(s.Hosts)
	var memory slabs
	for i := range s.Targets {
		s.Targets[i] = memory.clone(s.Targets[i])
	}
	return s
}

// Volume returns the volume of that name, or nil. The pointer is into s.
func (s *State) Volume(name string) *Volume { return s.index.names.find(s.Volumes, name, nameOf) }

// VolumeByID returns the volume with that identity, or nil. The pointer is into s.
func (s *State) VolumeByID(id uuid.UUID) *Volume { return s.index.ids.find(s.Volumes, id, idOf) }

// Reserved returns the persistent reservations of a volume.
func (s *State) Reserved(volume uuid.UUID) reservation.State {
	if r := s.index.reserved.find(s.Reservations, volume, reservedVolume); r != nil {
		return r.State
	}
	return reservation.State{}
}

// SetReservations replaces the persistent reservations of a volume.
func (s *State) SetReservations(volume uuid.UUID, r reservation.State) {
	s.Reservations = slices.DeleteFunc(s.Reservations, func(o Reservations) bool { return o.Volume == volume })
	if len(r.Registrants) > 0 {
		s.Reservations = append(s.Reservations, Reservations{volume, r})
	}
}

// Bucket returns what is known of a bucket, or nil. The pointer is into s.
func (s *State) Bucket(url string) *Bucket {
	return firstMatch(s.Buckets, func(x *Bucket) bool { return x.URL == url })
}

// Target returns the target of that name, or nil. The pointer is into s.
func (s *State) Target(name string) *Target { return s.index.targets.find(s.Targets, name, targetName) }

// ACL returns the entry of that initiator, or nil. The pointer is into t.
func (t *Target) ACL(initiator string) *ACL {
	return firstMatch(t.ACLs, func(x *ACL) bool { return x.Initiator == initiator })
}

// LUN returns the mapping with that number, or nil. The pointer is into t.
func (t *Target) LUN(number uint16) *LUN {
	return firstMatch(t.LUNs, func(x *LUN) bool { return x.Number == number })
}

// FreeLUN returns the lowest number that is not in use, or false when all are.
func (t *Target) FreeLUN() (uint16, bool) {
	for n := uint16(0); n <= MaxLUN; n++ {
		if t.LUN(n) == nil {
			return n, true
		}
	}
	return 0, false
}

// MappedAt returns where a volume is mapped, as target name and LUN.
func (s *State) MappedAt(id uuid.UUID) (at []Mapping) {
	for target, lun := range s.lunsOf(id) {
		if !lun.IsSnapshot() {
			at = append(at, Mapping{target, lun.Number})
		}
	}
	return at
}

// Mapping is one place where a volume is mapped.
type Mapping struct {
	Target string
	LUN    uint16
}

var volumeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// CheckVolumeName says what is wrong with a volume's name.
func CheckVolumeName(name string) error {
	if !volumeName.MatchString(name) {
		return fmt.Errorf("invalid volume name %q: use 1 to 64 letters, digits, dots, underscores and dashes, the first a letter or digit", name)
	}
	if _, err := uuid.Parse(name); err == nil {
		return fmt.Errorf("invalid volume name %q: it must not be a UUID", name)
	}
	return nil
}

const nameExample = "iqn.2026-11.com.example:name"

// CheckName validates a target name and returns it normalized. Target names appear in URLs and
// device paths, so they must follow RFC 3722, except for capitals and underscores.
func CheckName(name string) (string, error) {
	normal, err := CheckInitiatorName(name)
	if err == nil && iscsi.CheckName(strings.ReplaceAll(normal, "_", "x")) != nil {
		return "", fmt.Errorf(`%w: %q: use iqn.YYYY-MM. followed by letters, digits and "-.:_", as in %s, `+
			"or eui. with 16 or naa. with 16 or 32 hexadecimal digits", iscsi.ErrName, name, nameExample)
	}
	return normal, err
}

// CheckInitiatorName accepts every name that can log in, and returns it normalized.
func CheckInitiatorName(name string) (string, error) {
	name, err := iscsi.ParseName(name)
	if err != nil {
		return "", fmt.Errorf("%w; an example is %s", err, nameExample)
	}
	return name, nil
}

// Check says what is wrong with credentials.
func (c CHAP) Check() error {
	var faults []string
	check := func(what, user string, secret Secret) {
		if user == "" || len(user) > 255 || strings.ContainsFunc(user, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
			faults = append(faults, what+" user name must be 1 to 255 printable bytes without spaces")
		}
		if len(secret) < MinSecretBytes || len(secret) > MaxSecretBytes {
			faults = append(faults, fmt.Sprintf("%s secret must be %d to %d bytes long", what, MinSecretBytes, MaxSecretBytes))
		}
	}
	check("the CHAP", c.User, c.Secret)
	if c.MutualUser != "" || len(c.MutualSecret) > 0 {
		check("the mutual CHAP", c.MutualUser, c.MutualSecret)
		if string(c.Secret) == string(c.MutualSecret) {
			faults = append(faults, "the two secrets must differ: equal secrets allow a reflection attack")
		}
	}
	if faults != nil {
		return errors.New(strings.Join(faults, "; "))
	}
	return nil
}

// Check returns every fault of the catalogue as a whole: limits, names, and
// references that lead nowhere.
func (s *State) Check() error {
	indexed := *s
	indexed.index = newIndex(s, &index{})
	return indexed.check(diff(new(State), &indexed))
}

// check is Check for an indexed state that differs by d from one that has passed.
func (s *State) check(d *delta) error {
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) }
	if s.Node == uuid.Nil {
		fault("the node has no identity")
	}
	// Concurrent requests at several nodes can exceed the limit. Other changes must still pass then.
	if limit := s.entryLimit(); len(s.Volumes) > max(limit, len(d.was.Volumes)) {
		fault("more than %d volumes", limit)
	}
	if len(s.Targets) > TargetLimit {
		fault("more than %d targets", TargetLimit)
	}
	for _, v := range append(s.index.ids.duplicates(), s.index.names.duplicates()...) {
		fault("volume %s (%s) is listed twice", v.Name, v.ID)
	}
	for _, i := range d.volumes.put {
		if err := s.Volumes[i].check(); err != nil {
			fault("volume %s: %w", s.Volumes[i].Name, err)
		}
	}
	for _, r := range s.index.reserved.duplicates() {
		fault("reservations of volume %s are listed twice", r.Volume)
	}
	for _, id := range d.volumeIDs() {
		r := s.index.reserved.find(s.Reservations, id, reservedVolume)
		if r == nil {
			continue
		}
		if s.VolumeByID(id) == nil || len(r.Registrants) == 0 {
			fault("reservations of volume %s have no registrant, or the volume does not exist", id)
		}
		if err := r.Check(); err != nil {
			fault("volume %s: %w", id, err)
		}
	}
	for _, i := range d.schedules.put {
		if x := s.Schedules[i]; x.Check() != nil || (len(x.Volumes) == 0) == (x.Select == nil) {
			fault("schedule %q is invalid or has no volume", x.Name)
		}
	}
	for _, t := range s.index.targets.duplicates() {
		fault("target %s is listed twice", t.Name)
	}
	for _, name := range d.targetNames() {
		if t := s.Target(name); t != nil {
			if err := t.check(s); err != nil {
				fault("target %s: %w", name, err)
			}
		}
	}
	return errors.Join(append(faults, s.checkLUNHistories())...)
}

func (v *Volume) check() error {
	if err := CheckVolumeName(v.Name); err != nil {
		return err
	}
	switch {
	case v.ID == uuid.Nil:
		return errors.New("no identity")
	case v.BlockSize != 512 && v.BlockSize != 4096:
		return fmt.Errorf("block size %d is neither 512 nor 4096", v.BlockSize)
	case v.SizeBytes < MinVolumeBytes || v.SizeBytes > MaxVolumeBytes:
		return fmt.Errorf("size %d is outside 1 MiB to 64 TiB", v.SizeBytes)
	case v.SizeBytes%int64(v.BlockSize) != 0:
		return fmt.Errorf("size %d is not a multiple of the block size %d", v.SizeBytes, v.BlockSize)
	case v.DirtyBudget < 0:
		return fmt.Errorf("dirty budget %d is negative", v.DirtyBudget)
	case v.Bucket == "":
		return errors.New("no bucket")
	}
	// Whether a level can be had is the node's question; a catalogue may come from a cluster.
	return v.Policy.Validate(true)
}

func (t *Target) check(s *State) error {
	if name, err := CheckName(t.Name); err != nil || name != t.Name {
		return fmt.Errorf("%q is not a lower-case iSCSI name", t.Name)
	}
	if len(t.ACLs) > MaxACLsPerTarget {
		return fmt.Errorf("more than %d ACL entries", MaxACLsPerTarget)
	}
	numbers := map[uint16]bool{}
	for _, lun := range t.LUNs {
		if lun.Number > MaxLUN || numbers[lun.Number] {
			return fmt.Errorf("LUN %d is listed twice or above %d", lun.Number, MaxLUN)
		}
		numbers[lun.Number] = true
		if s.VolumeByID(lun.Volume) == nil && !lun.IsDrill() {
			return fmt.Errorf("LUN %d maps volume %s, which does not exist", lun.Number, lun.Volume)
		}
	}
	initiators := map[string]bool{}
	for _, acl := range t.ACLs {
		if name, err := CheckInitiatorName(acl.Initiator); err != nil || name != acl.Initiator || initiators[name] {
			return fmt.Errorf("ACL entry %q is listed twice or is not a lower-case iSCSI name", acl.Initiator)
		}
		initiators[acl.Initiator] = true
		if acl.Previous != nil && (acl.CHAP == nil || acl.Previous.Check() != nil) {
			return fmt.Errorf("ACL entry %s has invalid previous credentials", acl.Initiator)
		}
		if acl.CHAP != nil {
			if err := acl.CHAP.Check(); err != nil {
				return fmt.Errorf("ACL entry %s: %w", acl.Initiator, err)
			}
		}
	}
	return nil
}
