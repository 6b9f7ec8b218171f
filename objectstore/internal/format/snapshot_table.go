package format

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Limits of one volume. They keep its table in JSON below 280 KiB.
const (
	MaxSnapshots  = 512 // including deleted ones that clones still need
	MaxClones     = 1024
	MaxCloneDepth = 64
)

// MaxSnapshotsLevel4 replaces MaxSnapshots at format level 4. A SnapshotTable enforces only this one.
const MaxSnapshotsLevel4 = 4096

// MaxClonesLevel5 replaces MaxClones at format level 5, and adds room for all the deleted volumes
// that a site can have. A SnapshotTable enforces only this one.
const MaxClonesLevel5 = MaxClones + 12288

// Errors of snapshots and clones.
var (
	// ErrNoSnapshot means that the volume has no snapshot of that name.
	ErrNoSnapshot = errors.New("no such snapshot")
	// ErrSnapshotExists means that the name is taken.
	ErrSnapshotExists = errors.New("snapshot already exists")
	// ErrSnapshotLimit means that MaxSnapshots, MaxClones or MaxCloneDepth is reached.
	ErrSnapshotLimit = errors.New("limit reached")
)

// Snapshot is the state of a volume at one LSN.
type Snapshot struct {
	ID        uuid.UUID `json:"id"`
	Name      string    `json:"name"`
	LSN       uint64    `json:"lsn"` // of its own record; it holds all earlier writes
	Time      time.Time `json:"time"`
	SizeBytes int64     `json:"size"`
	Group     uuid.UUID `json:"group,omitzero"`     // shared by snapshots that were taken together
	Schedule  string    `json:"schedule,omitempty"` // that took it
	Position  Position  `json:"position,omitzero"`  // of its record and manifest; zero until uploaded

	Clones   []uuid.UUID `json:"clones,omitempty"`   // that pin it
	Deleted  bool        `json:"deleted,omitempty"`  // it remains for its clones only
	Inherits bool        `json:"inherits,omitempty"` // it may refer to objects of ancestors
	Retain   bool        `json:"retain,omitempty"`   // it prevents the volume's purge

	// From is set if the snapshot holds a past state instead. Time and SizeBytes are that state's.
	From HistoryPoint `json:"from,omitzero"`
	// Elapsed is an anchor's time by the monotonic clocks of the volume's owners.
	Elapsed time.Duration `json:"elapsed_ns,omitempty"`
	// AfterRollback says that no replay leads from the previous anchor to this one.
	AfterRollback bool `json:"after_rollback,omitempty"`
}

// Ancestor is a snapshot that a clone descends from.
type Ancestor struct {
	Volume   uuid.UUID `json:"volume"`
	Snapshot uuid.UUID `json:"snapshot"`
	// The snapshot's. Descendants write only later LSNs, in later epochs.
	LSN      uint64   `json:"lsn"`
	Position Position `json:"position"`
	// The names at the time of cloning, for the direct parent only.
	VolumeName   string `json:"volume_name,omitempty"`
	SnapshotName string `json:"snapshot_name,omitempty"`
}

// Base is a log record that replaced the volume's whole map with that of a snapshot: a rollback, or
// the first object of a clone.
type Base struct {
	LSN      uint64    `json:"lsn"` // of the record
	Snapshot uuid.UUID `json:"snapshot"`
	Position Position  `json:"position"` // of the snapshot
}

// SnapshotTable holds a volume's snapshots, pins and ancestry. Every checkpoint has a copy, and so
// has every log object that changes it. A table is immutable, and nil is the empty table.
type SnapshotTable struct {
	Snapshots []Snapshot `json:"snapshots,omitempty"` // oldest first
	Ancestors []Ancestor `json:"ancestors,omitempty"` // oldest first; fixed when the clone is made
	Inherits  bool       `json:"inherits,omitempty"`  // the map may refer to objects of ancestors
	Base      Base       `json:"base,omitzero"`       // the latest

	History time.Duration `json:"history_ns,omitempty"` // how long past states are kept
	Holds   Holds         `json:"holds,omitzero"`
}

var snapshotName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:-]{0,63}$`)

// ValidateSnapshotName returns ErrInvalid for a name that no snapshot can have.
func ValidateSnapshotName(name string) error {
	if !snapshotName.MatchString(name) {
		return Invalidf("name %.80q: use 1 to 64 letters, digits and the characters . _ : -, starting with a letter or digit", name)
	}
	return nil
}

// Value returns a shallow copy of the table.
func (t *SnapshotTable) Value() SnapshotTable {
	if t == nil {
		return SnapshotTable{}
	}
	return *t
}

// All returns the snapshots, oldest first, including deleted ones that clones still need.
func (t *SnapshotTable) All() []Snapshot { return t.Value().Snapshots }

// Find returns the snapshot with the given name or UUID, or ErrNoSnapshot.
func (t *SnapshotTable) Find(name string) (Snapshot, error) {
	id, _ := uuid.Parse(name) // no snapshot has the nil UUID
	for _, s := range t.All() {
		if !s.Deleted && (s.Name == name || s.ID == id) {
			return s, nil
		}
	}
	return Snapshot{}, fmt.Errorf("%w: %.80q", ErrNoSnapshot, name)
}

// Origin returns the snapshot that the volume was cloned from, and whether the volume or one of
// its snapshots still needs it. Once that is false, it stays false.
func (t *SnapshotTable) Origin() (parent Ancestor, needed bool) {
	if t == nil || len(t.Ancestors) == 0 {
		return Ancestor{}, false
	}
	return t.Ancestors[len(t.Ancestors)-1], t.Inherits || slices.ContainsFunc(t.Snapshots, func(s Snapshot) bool { return s.Inherits })
}

// Inherited reports whether the objects of an epoch belong to an ancestor.
func (t *SnapshotTable) Inherited(epoch uint64) bool {
	return t != nil && len(t.Ancestors) > 0 && epoch <= t.Ancestors[len(t.Ancestors)-1].Position.Epoch
}

// Resolve returns the volume that holds the objects of an epoch: an ancestor, or self.
func (t *SnapshotTable) Resolve(self uuid.UUID, epoch uint64) uuid.UUID {
	if t != nil {
		for i := range t.Ancestors {
			if a := &t.Ancestors[i]; epoch <= a.Position.Epoch {
				return a.Volume
			}
		}
	}
	return self
}

// Derive returns the first table of a clone of s, an uploaded snapshot of the given volume.
func (t *SnapshotTable) Derive(volume uuid.UUID, name string, s Snapshot) *SnapshotTable {
	clone := &SnapshotTable{Inherits: true, Base: Base{s.LSN, s.ID, s.Position}}
	if s.Inherits {
		for _, a := range t.Ancestors {
			clone.Ancestors = append(clone.Ancestors, Ancestor{Volume: a.Volume, Snapshot: a.Snapshot, LSN: a.LSN, Position: a.Position})
		}
	}
	clone.Ancestors = append(clone.Ancestors, Ancestor{volume, s.ID, s.LSN, s.Position, name, s.Name})
	return clone
}

// validate checks a table that is stored at the given position and LSN.
func (t *SnapshotTable) validate(at Position, lsn uint64) error {
	if t == nil {
		return nil
	}
	if t.Base.LSN > lsn || !t.Base.Position.Before(at) {
		return Invalidf("the map's base, %v at LSN %d, lies ahead", t.Base.Position, t.Base.LSN)
	}
	for _, s := range t.Snapshots {
		if s.ID == uuid.Nil || s.LSN > lsn || s.Position.Seq == 0 || at.Before(s.Position) || ValidateSnapshotName(s.Name) != nil {
			return Invalidf("snapshot %.80q at %v with LSN %d", s.Name, s.Position, s.LSN)
		}
	}
	for _, a := range slices.Backward(t.Ancestors) {
		if a.Volume == uuid.Nil || a.Position.Epoch >= at.Epoch {
			return Invalidf("ancestor %v ends at epoch %d, not before %d", a.Volume, a.Position.Epoch, at.Epoch)
		}
		at = a.Position
	}
	return nil
}

// EditOp is the kind of a TableEdit. The values are stored in journals.
type EditOp string

// The kinds of edits.
const (
	EditCreate   EditOp = "create"
	EditDelete   EditOp = "delete"
	EditRollback EditOp = "rollback"
	EditPin      EditOp = "pin"
	EditUnpin    EditOp = "unpin"
	EditFlatten  EditOp = "flatten"
	EditHistory  EditOp = "history"
	EditHolds    EditOp = "holds"
)

// TableEdit is one change of a SnapshotTable.
type TableEdit struct {
	Op       EditOp      `json:"op"`
	New      Snapshot    `json:"new,omitzero"`      // to create
	Snapshot uuid.UUID   `json:"snapshot,omitzero"` // to delete, roll back to, or pin
	Clones   []uuid.UUID `json:"clones,omitempty"`  // to pin or unpin
	// BaseLSN is Base.LSN from before a flatten began. A later rollback voids the flatten.
	BaseLSN uint64 `json:"base_lsn,omitempty"`

	History time.Duration `json:"history_ns,omitempty"` // to set

	Holds   Holds       `json:"holds,omitzero"`    // to set
	Retain  []uuid.UUID `json:"retain,omitempty"`  // snapshots
	Release []uuid.UUID `json:"release,omitempty"` // snapshots that are no longer retained
}

// Apply returns the table after the edit with the given LSN. If the edit does not apply, it returns
// t and the reason. Such an edit in a journal is a no-op, on every node alike.
func (t *SnapshotTable) Apply(e TableEdit, lsn uint64) (*SnapshotTable, error) {
	next := t.Value()
	next.Snapshots = slices.Clone(next.Snapshots)
	if err := next.apply(e, lsn); err != nil {
		return t, err
	}
	next.Snapshots = slices.DeleteFunc(next.Snapshots, func(s Snapshot) bool { return s.Deleted && len(s.Clones) == 0 })
	return &next, nil
}

func (t *SnapshotTable) apply(e TableEdit, lsn uint64) error {
	switch e.Op {
	case EditCreate:
		return t.create(e.New, lsn)
	case EditUnpin:
		for i, s := range t.Snapshots {
			t.Snapshots[i].Clones = slices.DeleteFunc(slices.Clone(s.Clones), func(c uuid.UUID) bool { return slices.Contains(e.Clones, c) })
		}
		return nil
	case EditHistory:
		t.History = e.History
		return nil
	case EditHolds:
		t.setHolds(e)
		return nil
	case EditFlatten:
		if e.BaseLSN != t.Base.LSN {
			return errors.New("the volume was rolled back meanwhile: flatten it again")
		}
		t.Inherits = false
		return nil
	}
	i := slices.IndexFunc(t.Snapshots, func(s Snapshot) bool { return s.ID == e.Snapshot && !s.Deleted })
	if i < 0 {
		return fmt.Errorf("%w: %v", ErrNoSnapshot, e.Snapshot)
	}
	switch s := &t.Snapshots[i]; e.Op {
	case EditDelete:
		s.Deleted = true
	case EditRollback:
		t.Base, t.Inherits = Base{lsn, s.ID, s.Position}, s.Inherits
	case EditPin:
		return t.pin(s, e.Clones)
	default:
		return Invalidf("unknown snapshot operation %q", e.Op)
	}
	return nil
}

func (t *SnapshotTable) create(s Snapshot, lsn uint64) error {
	if err := ValidateSnapshotName(s.Name); err != nil {
		return err
	}
	if err := ValidateSnapshotName(s.Schedule); err != nil && s.Schedule != "" {
		return fmt.Errorf("schedule: %w", err)
	}
	if _, err := t.Find(s.Name); err == nil {
		return fmt.Errorf("%w: %q: choose another name", ErrSnapshotExists, s.Name)
	}
	if len(t.Snapshots) >= MaxSnapshotsLevel4 && !s.IsAnchor() && len(t.Visible()) >= MaxSnapshotsLevel4 {
		return fmt.Errorf("%w: the volume has %d snapshots, including deleted ones that clones need: delete one, or purge or flatten such a clone",
			ErrSnapshotLimit, MaxSnapshotsLevel4)
	}
	s.LSN, s.Inherits = lsn, t.Inherits
	if s.IsPast() {
		anchor, err := AnchorOf(t, s.From)
		if err != nil {
			return err
		}
		s.Inherits = anchor.Inherits
	} else if s.IsAnchor() {
		anchors := t.Anchors()
		s.AfterRollback = len(anchors) > 0 && t.Base.LSN > anchors[len(anchors)-1].LSN
	}
	t.Snapshots = append(t.Snapshots, s)
	return nil
}

func (t *SnapshotTable) pin(s *Snapshot, clones []uuid.UUID) error {
	isNew := func(c uuid.UUID) bool { return slices.Contains(clones, c) }
	switch {
	case slices.ContainsFunc(t.Snapshots, func(x Snapshot) bool { return slices.ContainsFunc(x.Clones, isNew) }):
		return Invalidf("the UUID belongs to an earlier clone")
	case t.PinCount()+len(clones) > MaxClonesLevel5:
		return fmt.Errorf("%w: the volume has %d clones, including deleted ones: purge or flatten one", ErrSnapshotLimit, MaxClonesLevel5)
	case s.Inherits && len(t.Ancestors) >= MaxCloneDepth:
		return fmt.Errorf("%w: the volume has %d ancestors: flatten it and take a new snapshot", ErrSnapshotLimit, MaxCloneDepth)
	}
	s.Clones = slices.Concat(s.Clones, clones)
	return nil
}

// Pin is a clone's claim to a snapshot of its parent.
type Pin struct {
	Clone    uuid.UUID `json:"clone"`
	Snapshot Position  `json:"snapshot"`
	Inherits bool      `json:"inherits,omitempty"` // as the snapshot does
}

// Pins returns the pins on all snapshots.
func (t *SnapshotTable) Pins() (pins []Pin) {
	pins = slices.Grow(pins, t.PinCount())
	for _, s := range t.All() {
		for _, c := range s.Clones {
			pins = append(pins, Pin{c, s.Position, s.Inherits})
		}
	}
	return pins
}

// PinCount returns the length of Pins.
func (t *SnapshotTable) PinCount() (n int) {
	all := t.All()
	for i := range all {
		n += len(all[i].Clones)
	}
	return n
}

// DroppedPins returns the pins of was whose clones have none in now.
func DroppedPins(was, now []Pin) []Pin {
	kept := make(map[uuid.UUID]bool, len(now))
	for _, p := range now {
		kept[p.Clone] = true
	}
	return slices.DeleteFunc(slices.Clone(was), func(p Pin) bool { return kept[p.Clone] })
}

// A volume's history consists of anchors, which are hidden snapshots, and the whole log from the
// oldest anchor on. A past state is an anchor plus the writes after it. See "History" in DESIGN.md.

const (
	// AnchorSchedule is the Schedule of an anchor. No real schedule can have this name.
	AnchorSchedule = "volume:history"
	// MaxAnchors is the number of anchors that an owner keeps. They do not count as snapshots.
	MaxAnchors = 512

	// ReplayWindow is the number of headers that a replay fetches in parallel.
	ReplayWindow = 128
	// ClockSlack is by how much a step of the clock may pass for a pause between writes.
	ClockSlack = time.Minute
	// StoreClockSlack is the error in the difference of two upload times, which are whole seconds.
	StoreClockSlack = 2 * time.Second
	// MaxRepeat is the longest step back after which a clock is expected to show the same times again.
	// A longer one is corrected instead.
	MaxRepeat = 31 * 24 * time.Hour
)

// ErrNoHistory means that the volume's history has no state for the requested time.
var ErrNoHistory = errors.New("not in the volume's history")

// HistoryPoint identifies a past state of a volume.
type HistoryPoint struct {
	Anchor uuid.UUID `json:"anchor"`
	End    Position  `json:"end"` // the state holds the objects before this one
	LSN    uint64    `json:"lsn"`
}

// IsAnchor reports whether s belongs to the volume's history, and is hidden from users.
func (s *Snapshot) IsAnchor() bool { return s.Schedule == AnchorSchedule }

// IsPast reports whether s holds an earlier state than that at its own record.
func (s *Snapshot) IsPast() bool { return s.From.Anchor != uuid.Nil }

// Anchors returns the anchors in log order.
func (t *SnapshotTable) Anchors() []Snapshot { return t.where(true) }

// Visible returns All without the anchors.
func (t *SnapshotTable) Visible() []Snapshot { return t.where(false) }

func (t *SnapshotTable) where(anchor bool) (list []Snapshot) {
	for _, s := range t.All() {
		if s.IsAnchor() == anchor {
			list = append(list, s)
		}
	}
	return list
}

// HistoryStart returns the position from which the history needs every log object, or zero.
func (t *SnapshotTable) HistoryStart() Position { return HistoryStart(t.All()) }

func HistoryStart(snapshots []Snapshot) (start Position) {
	for i := range snapshots {
		if s := &snapshots[i]; s.IsAnchor() && !s.Position.IsZero() && (start.IsZero() || s.Position.Before(start)) {
			start = s.Position
		}
	}
	return start
}

// AnchorInterval returns the time after which a volume that has changed gets another anchor.
func (t *SnapshotTable) AnchorInterval() time.Duration {
	keep := t.Value().History
	return max(keep/24, min(keep/4, time.Minute))
}

// AnchorOf returns the anchor of a point. Its log is retained as long as it is in the table.
func AnchorOf(t *SnapshotTable, p HistoryPoint) (Snapshot, error) {
	for _, s := range t.All() {
		if s.ID == p.Anchor && s.IsAnchor() {
			return s, nil
		}
	}
	return Snapshot{}, fmt.Errorf("the state at LSN %d is %w any more", p.LSN, ErrNoHistory)
}

// Holds is what a volume's log says about purging it, beside its retained snapshots and the pins
// of its clones. It needs format level 5. Clones do not inherit it.
type Holds struct {
	Protected bool `json:"protected,omitempty"`
	// Deleted identifies the last time that the volume was put into the trash.
	Deleted time.Time `json:"deleted,omitzero"`
	// UndeletedAs is the name under which it has left the trash since, or empty.
	UndeletedAs string `json:"undeleted_as,omitempty"`
}

// Trashed reports whether the volume waits for its purge.
func (h Holds) Trashed() bool { return !h.Deleted.IsZero() && h.UndeletedAs == "" }

// Retained returns the snapshots that prevent a purge.
func (t *SnapshotTable) Retained() (ids []uuid.UUID) {
	for _, s := range t.All() {
		if s.Retain && !s.Deleted {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func (t *SnapshotTable) setHolds(e TableEdit) {
	t.Holds = e.Holds
	for i := range t.Snapshots {
		s := &t.Snapshots[i]
		s.Retain = slices.Contains(e.Retain, s.ID) || s.Retain && !slices.Contains(e.Release, s.ID)
	}
}
