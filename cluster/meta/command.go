package meta

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/internal/envelope"
)

// Version of the commands that this program writes, and the newest that it knows.
const Version = 1

// MaxCommand bounds an encoded command: all commands since the last snapshot are in the memory of every node.
const MaxCommand = 4 << 20

// Errors of commands and snapshots.
var (
	// ErrConflict: what the command was made from has changed. Nothing was done. Read again, and decide anew.
	ErrConflict = errors.New("cluster: the state has changed")
	// ErrRefused: the command breaks a rule. Nothing was done, and nothing will be by trying again.
	ErrRefused = errors.New("cluster: refused")
	// ErrForgotten: the command was made from a state so old that nobody remembers whether it was run already. It was not run now.
	ErrForgotten = errors.New("cluster: the command is too old")
	// ErrUnknown: a program that knows more wrote this. It must not be skipped.
	ErrUnknown = errors.New("cluster: written by a newer program")
	// ErrCorrupt: bytes that no program wrote.
	ErrCorrupt = errors.New("cluster: damaged")
)

func conflict(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrConflict, fmt.Sprintf(format, args...))
}

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

// Command is one change. Exactly one of the pointers is set.
type Command struct {
	ID    uuid.UUID `json:"id"`    // made once; who sends the command again keeps it
	After uint64    `json:"after"` // index of a state that was there before the command was made
	By    uuid.UUID `json:"by"`    // node that made it

	Update      *Update      `json:"update,omitempty"`
	Renew       *Renew       `json:"renew,omitempty"`
	Expire      *Expire      `json:"expire,omitempty"`
	TakeOver    *TakeOver    `json:"take_over,omitempty"`
	Reconfigure *Reconfigure `json:"reconfigure,omitempty"`
	HandOver    *HandOver    `json:"hand_over,omitempty"`
	Batch       *Batch       `json:"batch,omitempty"`
}

// Encode returns the command as an entry of the log: one byte, the version, and JSON.
func (c *Command) Encode() ([]byte, error) {
	body, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("cluster: command: %w", err)
	}
	if len(body) >= MaxCommand {
		return nil, refused("a change of %d bytes is larger than %d: split it", len(body), MaxCommand)
	}
	text := append([]byte{Version}, body...)
	if _, err := Decode(text); err != nil { // it would stop every node
		return nil, refused("%v", err)
	}
	return text, nil
}

// Decode reads what Encode wrote. It returns ErrUnknown for what a newer program may have written, and ErrCorrupt for what none has.
func Decode(text []byte) (*Command, error) {
	if len(text) == 0 || len(text) > MaxCommand {
		return nil, fmt.Errorf("%w: a command of %d bytes", ErrCorrupt, len(text))
	}
	if text[0] != Version {
		return nil, fmt.Errorf("%w: a command of version %d", ErrUnknown, text[0])
	}
	var c Command
	if err := envelope.Strict(text[1:], &c); err != nil {
		return nil, fmt.Errorf("%w: command: %w", ErrCorrupt, err)
	}
	kinds := 0
	for _, is := range []bool{c.Update != nil, c.Renew != nil, c.Expire != nil, c.TakeOver != nil, c.Reconfigure != nil, c.HandOver != nil, c.Batch != nil} {
		if is {
			kinds++
		}
	}
	if kinds != 1 || c.ID == uuid.Nil {
		return nil, fmt.Errorf("%w: a command of %d kinds, with the identity %s", ErrCorrupt, kinds, c.ID)
	}
	return &c, nil
}

// Renew renews the lease of the node that sends it, and says how the node is.
type Renew struct {
	Revision uint64        `json:"revision"` // of the lease that it renews; 0: there is none
	Length   time.Duration `json:"length"`
	Journal  uuid.UUID     `json:"journal"`
	Issuer   string        `json:"issuer"`
	Applied  uint64        `json:"applied"`
}

// MaxLease bounds the length of a lease, and so how long a node that fails can hold its volumes.
const MaxLease = time.Minute

func (s *State) renew(by uuid.UUID, r *Renew, index uint64) error {
	n := s.Node(by)
	if n == nil || n.State == Gone {
		return refused("node %s is not a member of this cluster", by)
	}
	if r.Length <= 0 || r.Length > MaxLease {
		return refused("a lease of %v", r.Length)
	}
	var revision uint64
	if l := s.Lease(by); l != nil {
		revision = l.Revision
	}
	if revision != r.Revision { // it is late, perhaps from a process that has ended, and another journal
		return conflict("the lease of node %s was renewed", by)
	}
	Put(&s.Leases, &Lease{Revised: Revised{index}, Node: by, Length: r.Length, Journal: r.Journal, Issuer: r.Issuer, Applied: r.Applied})
	return nil
}

// Expire ends a lease after the grace, unless it was renewed.
type Expire struct {
	Node     uuid.UUID `json:"node"`
	Revision uint64    `json:"revision"` // of the lease
}

func (s *State) expire(e *Expire) error {
	l := s.Lease(e.Node)
	if l == nil || l.Revision != e.Revision {
		return conflict("the lease of node %s was renewed", e.Node)
	}
	expired := *l
	expired.Expired = true
	Put(&s.Leases, &expired)
	return nil
}
