package meta

import "github.com/google/uuid"

// Batch carries one node's changes of many volumes in one log entry. Each is decided by itself, as
// if it were a Reconfigure or a released TakeOver, and its outcome shows only in the state. It
// needs format level 4, because older nodes stop at it.
type Batch struct {
	Reconfigure []Reconfigure `json:"reconfigure,omitempty"`
	Moves       []Move        `json:"moves,omitempty"`
}

func (s *State) batch(by uuid.UUID, b *Batch) error {
	if s.Level < LevelFormat4 {
		return refused("a batch needs format level %d", LevelFormat4)
	}
	// A change that is refused writes nothing.
	for i := range b.Reconfigure {
		_ = s.reconfigure(by, &b.Reconfigure[i])
	}
	for i := range b.Moves {
		_ = s.takeOver(by, &TakeOver{Moves: b.Moves[i : i+1], Released: true})
	}
	return nil
}
