package volumelog

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
)

func (o *owner) claim() Owner {
	return Owner{Nodes: []uuid.UUID{o.writer.Node}, Epoch: o.epoch, Generation: o.generation}
}

// twoOwners returns a volume of five writes, with its former and its current owner.
func twoOwners(t *testing.T) (b *memBucket, id uuid.UUID, former, current *owner) {
	b, id = newMemBucket(), uuid.New()
	former, _ = attach(t, b, id, want(1, 1, 0), "a")
	former.puts(3)
	former.checkpoint()
	former.puts(1)
	current, _ = attach(t, b, id, want(2, 1, 4), "c")
	current.puts(1)
	return b, id, former, current
}

func wantPurged(t *testing.T, b *memBucket, id uuid.UUID) {
	t.Helper()
	if all, err := List(ctx, b, true); err != nil || len(all) != 0 {
		t.Fatalf("a purged volume is listed: %+v, %v", all, err)
	}
	_, _, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{AllowLoss: true})
	wantErr(t, err, ErrPurged)
}

// beforeRequest runs f once before the nth request from now, and reports whether that happened.
func beforeRequest(b *memBucket, n int64, f func()) (ran func() bool) {
	var count atomic.Int64
	b.hook = func(string, string) error {
		if count.Add(1) == n {
			f()
		}
		return nil
	}
	return func() bool { b.hook = nil; return count.Load() >= n }
}

func TestPurgeRefusesFormerOwners(t *testing.T) {
	for _, openLost := range []bool{false, true} {
		b, id, _, c := twoOwners(t)
		d, _ := restore(t, b, id, "d")
		d.puts(1)
		if openLost {
			b.set(LogKey(id, Position{Epoch: 3, Seq: 0}), nil)
		}
		before, old, both := b.keys(""), c.claim().Nodes, []uuid.UUID{c.writer.Node, d.writer.Node}
		for name, o := range map[string]Owner{
			"unaware":                {Nodes: old, Epoch: 2, Generation: 1},
			"restarted often":        {Nodes: old, Epoch: 50, Generation: 7},
			"no copy":                {Nodes: old},
			"former member":          {Nodes: both, Epoch: 50, Generation: 1},
			"former member, no copy": {Nodes: both, Since: 1},
		} {
			if _, err := PurgeOwned(ctx, b, id, o); !errors.Is(err, ErrNotOwner) || !slices.Equal(before, b.keys("")) {
				t.Fatalf("%s: %v, keys %v", name, err, b.keys(""))
			}
		}
		d.puts(1)
		if _, err := PurgeOwned(ctx, b, id, Owner{Nodes: both, Since: 4}); err != nil {
			t.Fatal(err)
		}
		wantPurged(t, b, id)
	}
}

func TestPurgeResumesAfterAnyRequest(t *testing.T) {
	unsteady(t)
	down := errors.New("down")
	for n, done := 1, false; !done; n++ {
		b, id, a, c := twoOwners(t)
		before, count := b.keys(""), 0
		b.hook = func(string, string) error {
			if count++; count >= n {
				return down
			}
			return nil
		}
		_, err := PurgeOwned(ctx, b, id, c.claim())
		b.hook, done = nil, err == nil
		claim := c.claim()
		if !slices.Equal(before, b.keys("")) {
			if !done {
				wantErr(t, err, ErrPurgeIncomplete)
			}
			wantPurged(t, b, id)
			claim = Owner{Nodes: []uuid.UUID{uuid.New()}}
		}
		if _, err := PurgeOwned(ctx, b, id, claim); err != nil {
			t.Fatalf("after request %d: %v", n, err)
		}
		wantErr(t, a.put(5, 5, 5), ErrFenced)
		wantErr(t, c.put(2, 6, 6), ErrFenced)
		for epoch := uint64(1); epoch <= 4; epoch++ {
			_, _, err = Attach(ctx, b, id, want(epoch, 1, 5), Replay{})
			wantErr(t, err, ErrPurged)
		}
		left := []string{LogKey(id, Position{Epoch: 1, Seq: 5}), LogKey(id, Position{Epoch: 2, Seq: 2}), LogKey(id, Position{Epoch: 3, Seq: 0}), tombstoneKey(id)}
		if !slices.Equal(b.keys(""), left) {
			t.Fatalf("after request %d: %v remain", n, b.keys(""))
		}
	}
}

func TestPurgeRacesRestore(t *testing.T) {
	for outer := range 2 {
		for n := int64(1); ; n++ {
			b, id, _, c := twoOwners(t)
			img := newImage(t, b, id)
			var purgeErr, restoreErr error
			steps := []func(){
				func() { _, purgeErr = PurgeOwned(ctx, b, id, c.claim()) },
				func() { _, _, restoreErr = Restore(ctx, b, id, NewIdentity(uuid.New()), img.replay()) },
			}
			ran := beforeRequest(b, n, steps[1-outer])
			if steps[outer](); !ran() {
				break
			}
			switch {
			case purgeErr == nil && restoreErr != nil:
				wantPurged(t, b, id)
			case !errors.Is(purgeErr, ErrNotOwner) || restoreErr != nil || img.tags() != "aaaac":
				t.Fatalf("order %d, request %d: purge: %v; restore: %v", outer, n, purgeErr, restoreErr)
			}
		}
	}
}

func TestPurgeStopsStalledAttach(t *testing.T) {
	for n := int64(1); ; n++ {
		b, id := newMemBucket(), uuid.New()
		ran := beforeRequest(b, n, func() {
			c, _ := attach(t, b, id, want(2, 1, 0), "c")
			if _, err := PurgeOwned(ctx, b, id, c.claim()); err != nil {
				t.Error(err)
			}
		})
		_, _, err := Attach(ctx, b, id, want(1, 1, 0), Replay{})
		if !ran() {
			return
		}
		wantErr(t, err, ErrFenced)
	}
}

func TestPurgeFencesBothSidesOfAHole(t *testing.T) {
	for _, seq := range []uint64{2, 4} {
		b, id, _, c := twoOwners(t)
		if err := c.put(3, 7, 7); err != nil {
			t.Fatal(err)
		}
		if _, err := PurgeOwned(ctx, b, id, c.claim()); err != nil {
			t.Fatal(err)
		}
		wantErr(t, c.put(seq, seq+4, seq+4), ErrFenced)
	}
}
