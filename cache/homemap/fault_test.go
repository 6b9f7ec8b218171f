package homemap

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// Memory behind the end of a mapped file raises SIGBUS, as an unreadable sector does.
func TestUnreadableTableIsDamage(t *testing.T) {
	testtier.SlowUnderRace(t)
	dir := t.TempDir()
	s := mustOpenBadger(t, dir)
	put(t, s, volume, Record{Pages, 1, []byte("page")})
	s.Close()
	s = mustOpenBadger(t, dir)
	defer s.Close()
	tables, _ := filepath.Glob(filepath.Join(dir, "*.sst"))
	if len(tables) != 1 {
		t.Fatalf("tables: %q", tables)
	}
	intact, err := os.ReadFile(tables[0])
	if err = errors.Join(err, os.Truncate(tables[0], 0)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.Get(volume, Pages, 1, nil); !errors.Is(err, ErrDamaged) || !errors.Is(err, errSector) {
		t.Errorf("Get: %v", err)
	}
	if err := s.Scan(volume, Pages, 0, false, func(uint64, []byte) (bool, error) { return true, nil }); !errors.Is(err, errSector) {
		t.Errorf("Scan: %v", err)
	}
	if err := os.WriteFile(tables[0], intact, 0o600); err != nil {
		t.Fatal(err)
	}
	if value, _, err := s.Get(volume, Pages, 1, nil); string(value) != "page" || err != nil {
		t.Errorf("once the table is readable again: %q, %v", value, err)
	}
}
