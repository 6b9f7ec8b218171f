// Package reservation is the persistent reservations of one logical unit (SPC-4, 5.13) as a state machine: a State is a value that can be kept
// anywhere, and Apply says what a PERSISTENT RESERVE OUT command makes of it. Nothing here waits, asks a clock or does I/O, and no State is
// written to once it was returned.
package reservation

import (
	"errors"
	"fmt"
	"slices"
)

// Type is a type of persistent reservation (SPC-4, 6.15.3.4).
type Type uint8

// The types.
const (
	None                           Type = 0 // registrations only
	WriteExclusive                 Type = 1
	ExclusiveAccess                Type = 3
	WriteExclusiveRegistrantsOnly  Type = 5
	ExclusiveAccessRegistrantsOnly Type = 6
	WriteExclusiveAllRegistrants   Type = 7
	ExclusiveAccessAllRegistrants  Type = 8
)

// Types are all that there are but None.
var Types = [...]Type{
	WriteExclusive, ExclusiveAccess, WriteExclusiveRegistrantsOnly, ExclusiveAccessRegistrantsOnly, WriteExclusiveAllRegistrants, ExclusiveAccessAllRegistrants,
}

// String returns the name of the type in SPC-4, in lower case.
func (t Type) String() string {
	switch t {
	case None:
		return "none"
	case WriteExclusive:
		return "write exclusive"
	case ExclusiveAccess:
		return "exclusive access"
	case WriteExclusiveRegistrantsOnly:
		return "write exclusive, registrants only"
	case ExclusiveAccessRegistrantsOnly:
		return "exclusive access, registrants only"
	case WriteExclusiveAllRegistrants:
		return "write exclusive, all registrants"
	case ExclusiveAccessAllRegistrants:
		return "exclusive access, all registrants"
	}
	return fmt.Sprintf("type %d", uint8(t))
}

// AllRegistrants reports whether every registered nexus holds a reservation of this type.
func (t Type) AllRegistrants() bool {
	return t == WriteExclusiveAllRegistrants || t == ExclusiveAccessAllRegistrants
}

// ForRegistrants reports whether a reservation of this type leaves registered nexuses alone, whoever holds it.
func (t Type) ForRegistrants() bool {
	return t.AllRegistrants() || t == WriteExclusiveRegistrantsOnly || t == ExclusiveAccessRegistrantsOnly
}

// WriteExclusive reports whether a reservation of this type lets everybody read.
func (t Type) WriteExclusive() bool {
	return t == WriteExclusive || t == WriteExclusiveRegistrantsOnly || t == WriteExclusiveAllRegistrants
}

// Nexus names an I_T nexus for ever: the ports at its two ends.
type Nexus struct {
	Initiator string `json:"initiator"` // name of the initiator port, with its ISID: see PortName
	Target    string `json:"target"`    // name of the target
	Port      uint16 `json:"port"`      // relative target port
}

// Registrant is a nexus that is registered.
type Registrant struct {
	Nexus
	Key    uint64 `json:"key"` // not zero
	Holder bool   `json:"holder"`
}

// State is all that there is to know of the persistent reservations of a logical unit. The zero value has none.
type State struct {
	Generation  uint32       `json:"generation"`  // PRGENERATION
	APTPL       bool         `json:"aptpl"`       // survives a loss of power
	Type        Type         `json:"type"`        // of the reservation; None: there is none
	Registrants []Registrant `json:"registrants"` // oldest first
}

// MaxRegistrants is how many nexuses can be registered.
const MaxRegistrants = 1024

// ErrState is what Check finds.
var ErrState = errors.New("reservation: impossible state")

// Check says what is wrong with a state that comes from elsewhere: Apply makes none that fails.
func (s State) Check() error {
	seen, holders := make(map[Nexus]bool, len(s.Registrants)), 0
	for _, r := range s.Registrants {
		if seen[r.Nexus] || r.Key == 0 {
			return fmt.Errorf("%w: %s is registered twice, or without a key", ErrState, r.Initiator)
		}
		if _, _, ok := SplitPortName(r.Initiator); !ok {
			return fmt.Errorf("%w: invalid initiator port %q", ErrState, r.Initiator)
		}
		seen[r.Nexus] = true
		if r.Holder {
			holders++
		}
	}
	want := min(int(s.Type), 1)
	if s.Type.AllRegistrants() {
		want = max(len(s.Registrants), 1)
	}
	if s.Type != None && !slices.Contains(Types[:], s.Type) || holders != want || len(s.Registrants) > MaxRegistrants {
		return fmt.Errorf("%w: %d of %d registrants hold a reservation of type %d", ErrState, holders, len(s.Registrants), s.Type)
	}
	return nil
}

// Registrant returns the registration of a nexus, or nil. It is not to be written to.
func (s State) Registrant(n Nexus) *Registrant {
	if i := s.index(n); i >= 0 {
		return &s.Registrants[i]
	}
	return nil
}

func (s State) index(n Nexus) int {
	return slices.IndexFunc(s.Registrants, func(r Registrant) bool { return r.Nexus == n })
}

// Restricts reports whether there is a reservation that limits what a nexus may do.
func (s State) Restricts(n Nexus) bool {
	if s.Type == None {
		return false
	}
	r := s.Registrant(n)
	return r == nil || !r.Holder && !s.Type.ForRegistrants()
}

// Key returns the key that READ RESERVATION reports: that of the holder, or zero if all registrants hold the reservation.
func (s State) Key() uint64 {
	if s.Type == None || s.Type.AllRegistrants() {
		return 0
	}
	return s.Registrants[slices.IndexFunc(s.Registrants, func(r Registrant) bool { return r.Holder })].Key
}

// Equal reports whether two states are the same.
func (s State) Equal(o State) bool {
	return s.Generation == o.Generation && s.APTPL == o.APTPL && s.Type == o.Type && slices.Equal(s.Registrants, o.Registrants)
}
