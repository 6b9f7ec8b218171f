package homemap

import (
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

func TestPrunedPagesLeaveTheDisk(t *testing.T) {
	const pages, kept = 2000, 7
	dir := t.TempDir()
	session := func(use func(*Badger, *Map) error) (tableBytes uint64) {
		t.Helper()
		s, err := OpenBadger(dir, BadgerOptions{ReserveBytes: 1})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		tableBytes, _ = s.db.EstimateSize(nil)
		m, err := Open(s, uuid.UUID{1}, Options{Cache: NewPageCache(CacheOptions{})})
		if err == nil {
			err = errors.Join(use(s, m), m.Checkpoint(t.Context(), Checkpoint{}))
		}
		if err != nil {
			t.Fatal(err)
		}
		return tableBytes
	}
	session(func(_ *Badger, m *Map) (err error) {
		for i := uint64(0); i < 32*pages && err == nil; i++ {
			err = m.Insert(extent.Extent{Kind: extent.Data, Start: i * extent.PageSectors / 32, Sectors: 1, LSN: i})
		}
		return err
	})
	for range 6 { // each adds a table, until they move to the last level
		session(func(s *Badger, _ *Map) error { return s.db.Flatten(1) })
	}
	before := session(func(s *Badger, m *Map) (err error) {
		for page, more := uint64(0), true; more && err == nil; more = page > 0 {
			page, err = m.Prune(page, func(e extent.Extent) bool { return e.LSN != kept })
		}
		return errors.Join(err, s.CompactAtNextOpen())
	})
	after := session(func(_ *Badger, m *Map) error {
		left, err := m.Lookup(0, extent.MaxSectors, nil)
		if len(left) != 1 || left[0].LSN != kept {
			t.Errorf("%d extents are left", len(left))
		}
		return err
	})
	if after > before/4 {
		t.Errorf("the tables went from %d to %d bytes", before, after)
	}
}
