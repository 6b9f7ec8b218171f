package home

import (
	"crypto/rand"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func manySnapshots(name func(i int) string) *volumelog.SnapshotTable {
	t, at := new(volumelog.SnapshotTable), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i := range volumelog.MaxSnapshotsLevel4 {
		at = at.Add(time.Hour + time.Duration(uuid.New().ID()))
		t.Snapshots = append(t.Snapshots, volumelog.Snapshot{
			ID: uuid.New(), Group: uuid.New(), Name: name(i), Schedule: "hourly", LSN: uint64(i) * 987654, Time: at, SizeBytes: 1 << 40,
			Position: volumelog.Position{Epoch: 9, Seq: uint64(i) * 731},
		})
	}
	return t
}

func TestMetaHoldsTheMostSnapshots(t *testing.T) {
	table := manySnapshots(func(i int) string { return "hourly-" + time.Unix(int64(i)*3600, 0).UTC().Format("20060102-150405") })
	if !new(TableMeter).CanSave(table) {
		t.Error("a schedule's snapshots do not fit")
	}
	for range volumelog.MaxClones {
		table.Snapshots[0].Clones = append(table.Snapshots[0].Clones, uuid.New())
	}
	want, got := Meta{Epoch: 9, Snapshots: table}, Meta{}
	b, err := want.encode(new(packedTable))
	if err = errors.Join(err, got.decode(b)); err != nil || len(b) > homemap.MaxLargeBlob || !reflect.DeepEqual(got, want) {
		t.Errorf("%d bytes did not read back: %v", len(b), err)
	}
	if new(TableMeter).CanSave(manySnapshots(func(int) string { return (rand.Text() + rand.Text() + rand.Text())[:64] })) {
		t.Error("long random names fit")
	}
}

func TestTableMeterPacksRarelyAndKeepsTheLimit(t *testing.T) {
	all := manySnapshots(func(int) string { return (rand.Text() + rand.Text() + rand.Text())[:64] }).Snapshots
	first := func(n int) *volumelog.SnapshotTable { return &volumelog.SnapshotTable{Snapshots: all[:n]} }
	var m TableMeter
	n := 2000
	for n < len(all) && m.CanSave(first(n)) {
		n++
	}
	if m.packs > 100 {
		t.Errorf("packed %d times for %d new snapshots", m.packs, n-2000)
	}
	if !new(TableMeter).CanSave(first(n-1)) || new(TableMeter).CanSave(first(n)) {
		t.Errorf("snapshot %d was refused, but is not the first that exceeds the limit", n)
	}
	if m.CanSave(first(n)) || !m.CanSave(first(n-1)) {
		t.Error("a refusal changed the limit")
	}
}

func TestMetaHoldsTheMostClones(t *testing.T) {
	s := volumelog.Snapshot{ID: uuid.New(), Name: "image"}
	for range volumelog.MaxClonesLevel5 {
		s.Clones = append(s.Clones, uuid.New())
	}
	want, got := Meta{Snapshots: &volumelog.SnapshotTable{Snapshots: []volumelog.Snapshot{s}}}, Meta{}
	b, err := want.encode(new(packedTable))
	if err = errors.Join(err, got.decode(b)); err != nil || len(b) > len(s.Clones)*packedPin || !new(TableMeter).CanSave(want.Snapshots) || !reflect.DeepEqual(got, want) {
		t.Errorf("%d bytes did not read back: %v", len(b), err)
	}
}

func FuzzDecodeMeta(f *testing.F) {
	table, _ := new(packedTable).pack(&volumelog.SnapshotTable{Inherits: true})
	f.Add(append([]byte(`{"epoch":1}`), table...))
	f.Fuzz(func(t *testing.T, b []byte) {
		var m, again Meta
		if m.decode(b) != nil {
			return
		}
		if b, err := m.encode(new(packedTable)); err == nil && (again.decode(b) != nil || again.LSN != m.LSN || len(again.Snapshots.All()) != len(m.Snapshots.All())) {
			t.Errorf("%+v changed in a round trip", m)
		}
	})
}
