package format

import (
	"reflect"
	"testing"

	"github.com/google/uuid"
)

func TestRollbackVoidsFlatten(t *testing.T) {
	s := Snapshot{ID: uuid.New(), Inherits: true}
	table, err := (&SnapshotTable{Snapshots: []Snapshot{s}}).Apply(TableEdit{Op: EditRollback, Snapshot: s.ID}, 7)
	if err != nil {
		t.Fatal(err)
	}
	if table, err = table.Apply(TableEdit{Op: EditFlatten}, 8); err == nil || !table.Inherits {
		t.Fatalf("a flatten from before the rollback took effect: %+v", table)
	}
}

// FuzzSnapshotTable checks that no edit makes a valid table invalid, or changes the original.
func FuzzSnapshotTable(f *testing.F) {
	s := Snapshot{ID: uuid.UUID{1}, Name: "s", LSN: 5, Position: Position{2, 1}, Clones: []uuid.UUID{{2}}, Inherits: true}
	f.Add(WithTable(nil, &SnapshotTable{Snapshots: []Snapshot{s}, Ancestors: []Ancestor{{Volume: uuid.UUID{3}, Position: Position{1, 1}}}})[0].Data)
	f.Fuzz(func(t *testing.T, data []byte) {
		_, table, err := decodeRecords(appendRecords(nil, []Record{{recordSnapshots, data}}))
		if err != nil || table.validate(Position{9, 9}, 99) != nil {
			return
		}
		before := WithTable(nil, table)
		for _, s := range table.All() {
			for _, op := range []EditOp{EditDelete, EditRollback, EditPin, EditUnpin, EditFlatten} {
				next, _ := table.Apply(TableEdit{Op: op, Snapshot: s.ID, Clones: s.Clones}, 100)
				if err := next.validate(Position{9, 10}, 100); err != nil || !reflect.DeepEqual(before, WithTable(nil, table)) {
					t.Fatalf("%s: %v", op, err)
				}
			}
		}
	})
}
