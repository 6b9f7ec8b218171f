package volumelog

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

func TestSnapshotTableLimits(t *testing.T) {
	const big = 1 << 62
	var table *SnapshotTable
	create := func(i int) (s Snapshot, err error) {
		name := fmt.Sprintf("%064d", i)
		s = Snapshot{ID: uuid.New(), Name: name, Schedule: name, Group: uuid.New(), Time: time.Now(), SizeBytes: 64 << 40, Position: Position{Epoch: 1<<31 + uint64(i), Seq: big}}
		table, err = table.Apply(TableEdit{Op: EditCreate, New: s}, big)
		return table.Snapshots[len(table.Snapshots)-1], err
	}
	pin := func(s Snapshot) (err error) {
		table, err = table.Apply(TableEdit{Op: EditPin, Snapshot: s.ID, Clones: []uuid.UUID{uuid.New()}}, big)
		return err
	}
	reach := func(limit int, step func(i int) error) {
		t.Helper()
		for i := range limit + 1 {
			if err := step(i); i < limit && err != nil || i == limit && !errors.Is(err, ErrSnapshotLimit) {
				t.Fatalf("step %d with a limit of %d: %v", i, limit, err)
			}
		}
	}
	reach(MaxCloneDepth, func(i int) error {
		s, err := create(i)
		if err = errors.Join(err, pin(s)); err == nil {
			table = table.Derive(uuid.New(), "parent", s)
		}
		return err
	})
	table = &SnapshotTable{Ancestors: table.Ancestors[1:], Inherits: true}
	for i := range MaxSnapshots {
		_, err := create(i)
		noError(t, err)
	}
	for i := range MaxClones {
		noError(t, pin(table.Snapshots[i%MaxSnapshots]))
	}
	if n := format.RecordsBytes(format.WithTable(nil, table)); n > 280<<10 {
		t.Fatalf("the largest table has %d bytes", n)
	}
	table.Snapshots[0].Clones = append(table.Snapshots[0].Clones, make([]uuid.UUID, MaxClonesLevel5-MaxClones-1)...)
	reach(1, func(int) error { return pin(table.Snapshots[0]) })
	if _, err := encodeRecord(magicTombstone, tombstone{Pins: table.Pins()}); err != nil {
		t.Fatalf("a volume with the most clones cannot be purged: %v", err)
	}
	table = &SnapshotTable{Snapshots: make([]Snapshot, MaxSnapshotsLevel4-1)}
	for i := range table.Snapshots {
		table.Snapshots[i].ID = uuid.New()
	}
	reach(1, func(i int) error { _, err := create(i); return err })
}
