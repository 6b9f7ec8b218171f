package meta

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/internal/envelope"
	"github.com/isergate/isergate/internal/lineage"
)

// remembered is how many commands a machine knows the outcome of.
const remembered = 4096

// decided is what became of a command.
type decided struct {
	ID       uuid.UUID `json:"id"`
	Index    uint64    `json:"index"`
	Refusal  string    `json:"refusal,omitempty"`
	Conflict bool      `json:"conflict,omitempty"`
}

// Outcome of a command. Err is nil if it was done, ErrConflict, ErrRefused or ErrForgotten if not.
type Outcome struct {
	Index uint64 // of the entry that decided it
	Err   error
}

func (d *decided) outcome() Outcome {
	o := Outcome{Index: d.Index}
	if d.Refusal != "" {
		o.Err = Refusal(d.Refusal, d.Conflict)
	}
	return o
}

// Refusal returns the error of a command that another node saw refused: ErrConflict or ErrRefused, with its text.
func Refusal(text string, conflict bool) error {
	if conflict {
		return &refusal{text, ErrConflict}
	}
	return &refusal{text, ErrRefused}
}

type refusal struct {
	text string
	kind error
}

func (r *refusal) Error() string { return r.text }
func (r *refusal) Unwrap() error { return r.kind }

// Machine applies a log. Its methods may not be called concurrently; what State and Snapshot return may be used by anybody.
type Machine struct {
	state  *State
	past   []decided         // in the order of the log; only ever appended to
	known  map[uuid.UUID]int // place in past, plus dropped
	before int               // commands that were dropped from past
	floor  uint64            // index of the last of them
}

// NewMachine returns a machine at the beginning of the log.
func NewMachine() *Machine { return &Machine{state: new(State), known: make(map[uuid.UUID]int)} }

// State returns the state after the last entry.
func (m *Machine) State() *State { return m.state }

// Apply takes the next command of the log. An error means that this program must not go on with the log: ErrUnknown or ErrCorrupt. Then
// nothing was changed.
func (m *Machine) Apply(index, term uint64, text []byte) (Outcome, error) {
	if index <= m.state.Index {
		return Outcome{}, fmt.Errorf("%w: entry %d of the log comes after %d", ErrCorrupt, index, m.state.Index)
	}
	c, err := Decode(text)
	if err != nil {
		return Outcome{}, fmt.Errorf("entry %d of the log: %w", index, err)
	}
	if at, ok := m.known[c.ID]; ok {
		m.pass(index, term)
		return m.past[at-m.before].outcome(), nil
	}
	if c.After < m.floor {
		m.pass(index, term)
		return Outcome{index, fmt.Errorf("%w: made after entry %d, and commands up to %d are forgotten", ErrForgotten, c.After, m.floor)}, nil
	}
	d := decided{ID: c.ID, Index: index}
	if err := m.run(c, index, term); err != nil {
		d.Refusal, d.Conflict = err.Error(), errors.Is(err, ErrConflict)
	}
	m.remember(d)
	return d.outcome(), nil
}

// Pass takes an entry of the log that is no command.
func (m *Machine) Pass(index uint64) { m.pass(index, m.state.Term) }

func (m *Machine) pass(index, term uint64) {
	next := *m.state
	next.Index, next.Term = index, term
	m.state = &next
}

// run applies a command to a copy of the state, which replaces it if no rule is broken. The copy
// shares every table that the command does not write.
func (m *Machine) run(c *Command, index, term uint64) (err error) {
	next := new(*m.state)
	next.Index, next.Term = index, term
	switch {
	case c.Renew != nil, c.Expire != nil:
		next.Leases = slices.Clone(next.Leases)
	case c.Update == nil:
		next.Configurations = slices.Clone(next.Configurations)
	}
	switch {
	case c.Update != nil:
		err = next.update(m.state, c.Update, index)
	case c.Renew != nil:
		err = next.renew(c.By, c.Renew, index)
	case c.Expire != nil:
		err = next.expire(c.Expire)
	case c.TakeOver != nil:
		err = next.takeOver(c.By, c.TakeOver)
	case c.Reconfigure != nil:
		err = next.reconfigure(c.By, c.Reconfigure)
	case c.HandOver != nil:
		err = next.handOver(c.HandOver)
	case c.Batch != nil:
		err = next.batch(c.By, c.Batch)
	}
	if err != nil {
		m.pass(index, term)
		return err
	}
	m.state = next
	return nil
}

func (m *Machine) remember(d decided) {
	m.known[d.ID] = m.before + len(m.past)
	m.past = append(m.past, d)
	if len(m.past) > remembered {
		delete(m.known, m.past[0].ID)
		m.floor = m.past[0].Index
		m.past = m.past[1:]
		m.before++
	}
}

// Snapshot is a machine at one moment.
type Snapshot struct {
	State *State    `json:"state"`
	Past  []decided `json:"past"`
	Floor uint64    `json:"floor"`
}

// Snapshot returns the machine as it is. It takes no time, and what it returns never changes.
func (m *Machine) Snapshot() *Snapshot {
	return &Snapshot{State: m.state, Past: slices.Clip(m.past), Floor: m.floor}
}

const snapshotMagic = "isergate-state"

// Encode returns the snapshot as bytes. Equal machines have equal bytes.
func (s *Snapshot) Encode() ([]byte, error) {
	text, err := envelope.Encode(snapshotMagic, Version, s)
	if err != nil {
		return nil, fmt.Errorf("cluster: snapshot: %w", err)
	}
	return text, nil
}

// Restore returns the machine of an encoded snapshot, ErrUnknown if a newer program wrote it, or ErrCorrupt.
func Restore(r io.Reader) (*Machine, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("cluster: snapshot: %w", err)
	}
	var s Snapshot
	if err := envelope.Decode(text, snapshotMagic, Version, &s); errors.Is(err, envelope.ErrVersion) {
		return nil, fmt.Errorf("%w: %w", ErrUnknown, err)
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if s.State == nil {
		return nil, fmt.Errorf("%w: a snapshot without a state", ErrCorrupt)
	}
	if err := s.State.Check(); err != nil {
		return nil, fmt.Errorf("%w: snapshot: %w", ErrCorrupt, err)
	}
	m := NewMachine()
	m.state, m.past, m.floor = s.State, s.Past, s.Floor
	for i, d := range m.past {
		m.known[d.ID] = i
	}
	return m, nil
}

// epochsLost is more than the takeovers of a volume that a lost majority can have decided unnoticed by the nodes that are left and by the bucket. From LevelFormat4 on, one object closes them all there; before, each costs one.
const epochsLost = lineage.RecoveryEpochs

// Recovery says how a cluster goes on that has lost a majority of its voters for good. The zero value leaves it to a person who serves which volume.
type Recovery struct {
	Lost  []uuid.UUID // nodes that are not expected back: what they should hold goes to others
	Heirs []Heir
}

// Heir is the node that goes on with a volume, alone at first: of those that are left it holds the newest.
type Heir struct {
	Volume uuid.UUID
	Member
	Above uint64 // the highest epoch of which the nodes that are left know, or the bucket
}

// Recover has the machine go on as that of a group that begins anew with one node, after a majority of the old one was lost. What that had decided last may be missing
// here: no lease holds, no other node has a log, every epoch is above any that was given out, and every configuration is marked.
func (m *Machine) Recover(self uuid.UUID, r Recovery) error {
	next := m.state.Draft()
	for i, n := range next.Nodes {
		other := *n
		switch {
		case n.ID == self:
			other.State = Up // there is no other one
		case slices.Contains(r.Lost, n.ID) && n.State != Gone:
			other.State = Draining
		}
		if n.ID != self {
			other.Server = uuid.Nil
		}
		next.Nodes[i] = &other
	}
	for i, l := range next.Leases {
		expired := *l
		expired.Expired = true
		next.Leases[i] = &expired
	}
	for i, c := range next.Configurations {
		raised := *c
		raised.Version++
		raised.Epoch += epochsLost
		raised.Recovered, raised.Wanted = true, uuid.Nil
		next.Configurations[i] = &raised
	}
	for _, h := range r.Heirs {
		c, v := next.Configuration(h.Volume), next.Volume(h.Volume)
		if c == nil || v == nil {
			return refused("volume %s does not exist", h.Volume)
		}
		own := *c
		own.Epoch = max(own.Epoch, h.Above+epochsLost)
		own.Owner, own.InSync, own.Replicas = h.Node, []Member{h.Member}, []uuid.UUID{h.Node}
		Put(&next.Configurations, &own)
		if !slices.Contains(v.Placement, h.Node) {
			placed := *v
			placed.Placement = append([]uuid.UUID{h.Node}, v.Placement...) // who is left keeps what it holds; there may be one too many for a while
			if i := slices.IndexFunc(placed.Placement[1:], func(n uuid.UUID) bool { return slices.Contains(r.Lost, n) }); i >= 0 {
				placed.Placement = slices.Delete(placed.Placement, i+1, i+2)
			}
			Put(&next.Volumes, &placed)
		}
	}
	if err := next.Check(); err != nil {
		return err
	}
	m.state = next
	return nil
}
