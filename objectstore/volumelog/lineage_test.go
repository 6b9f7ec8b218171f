package volumelog

import (
	"bytes"
	"errors"
	"maps"
	"math"
	"testing"

	"github.com/google/uuid"
)

// A restore has given up two writes that a copy holds. Whichever objects the restored bucket loses, it
// neither extends that copy nor takes those writes from it.
func TestMissingEvidenceIsNoConsent(t *testing.T) {
	first, id := newMemBucket(), uuid.New()
	a, _ := attach(t, first, id, want(1, 1, 0), "a")
	a.puts(1)
	second := cloneBucket(first)
	a.puts(2)
	b, _ := restore(t, second, id, "b")
	b.puts(3)
	c, _ := attach(t, second, id, want(3, b.Generation(), 4), "c")
	c.checkpoint()

	keys := second.keys("/log/")
	for lost := range 1 << len(keys) {
		source, copied := cloneBucket(second), cloneBucket(first)
		for i, key := range keys {
			if lost>>i&1 != 0 {
				wantErr(t, source.Delete(ctx, key), nil)
			}
		}
		if len(source.keys(epochDir(2)))+len(source.keys("log/"+epochDir(3))) == 0 {
			continue
		}
		_, err := (&Mirror{From: source, To: copied}).Run(ctx)
		_, _ = CatchUp(ctx, source, copied, id, Position{})
		if !errors.Is(err, ErrBadCopy) || !maps.EqualFunc(first.objs, copied.objs, bytes.Equal) {
			t.Fatalf("with %v left, the copy was not refused: %v", source.keys("/log/"), err)
		}
		if repaired, _ := (&Pair{From: source, To: copied}).RepairSource(ctx, id, LogKey(id, Position{1, 3})); repaired {
			t.Fatalf("with %v left, a discarded write was put back", source.keys("/log/"))
		}
	}
}

func TestReadFork(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(2)
	check := func(want Fork) {
		t.Helper()
		if got, err := ReadFork(ctx, b, id, 1, 1); got != want || err != nil {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
	}
	check(Fork{a.Identity(), false, math.MaxUint64})
	r, _ := restore(t, b, id, "r")
	r.puts(2)
	for _, lost := range []Position{{2, 0}, {2, 1}, {1, 3}} { // each names the LSN that the restore kept
		check(Fork{a.Identity(), true, 2})
		wantErr(t, b.Delete(ctx, LogKey(id, lost)), nil)
	}
	check(Fork{a.Identity(), true, 0})
}
