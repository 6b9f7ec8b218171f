package volumelog

import (
	"testing"

	"github.com/google/uuid"
)

func FuzzKeptPin(f *testing.F) {
	id := uuid.UUID{1}
	f.Add(keptPinKey(id, Pin{Clone: uuid.UUID{2}, Snapshot: Position{Epoch: 1, Seq: 2}}), uint64(1), uint64(2))
	f.Fuzz(func(t *testing.T, key string, epoch, seq uint64) {
		p, _ := parseKeptPin(id, key)
		p.Snapshot = Position{Epoch: epoch, Seq: seq}
		if got, ok := parseKeptPin(id, keptPinKey(id, p)); !ok || got != p {
			t.Errorf("%+v reads back as %+v", p, got)
		}
	})
}
