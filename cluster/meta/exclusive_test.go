package meta

import (
	"errors"
	"testing"

	"github.com/google/uuid"
)

func TestLUNsOfExclusiveAndDeletedVolumes(t *testing.T) {
	id := uuid.New()
	shared, exclusive := LUN{Volume: id}, LUN{Volume: id, Exclusive: true}
	snapshot := LUN{Volume: id, Snapshot: MappedSnapshot{ID: uuid.New()}}
	for name, c := range map[string]struct {
		trash   Trash
		a, b    LUN
		refused bool
	}{
		"shared":                 {a: shared, b: shared},
		"exclusive and snapshot": {a: exclusive, b: snapshot},
		"exclusive and shared":   {a: shared, b: exclusive, refused: true},
		"exclusive twice":        {a: exclusive, b: exclusive, refused: true},
		"deleted, snapshots":     {trash: Trash{Name: "v"}, a: snapshot, b: snapshot},
		"deleted and mapped":     {trash: Trash{Name: "v"}, a: snapshot, b: shared, refused: true},
	} {
		s := State{Volumes: []*Volume{{ID: id, Trash: c.trash}}, Targets: []*Target{{Name: "a", LUNs: []LUN{c.a}}, {Name: "b", LUNs: []LUN{c.b}}}}
		if err := errors.Join(s.checkTarget(s.Targets[1]), s.checkExclusive()); errors.Is(err, ErrRefused) != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}
