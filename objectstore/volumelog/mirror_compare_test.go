package volumelog

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/request"
)

func TestComparisonKeepsOnlyTheDifferences(t *testing.T) {
	for _, n := range []int{1100, 2600} {
		from, id := newMemBucket(), uuid.New()
		o := attach3(t, from, id, true, false)
		o.puts(n)
		o.checkpoint()
		o.puts(2)
		o.checkpoint()
		to := cloneBucket(from)
		for _, seq := range []int{5, 1050, n - 1} {
			delete(to.objs, LogKey(id, Position{Epoch: 1, Seq: uint64(seq)}))
		}
		o.puts(2)
		o.checkpoint() // it needs objects that the plan does not list

		m, had := &Mirror{From: from, To: to}, len(to.objs)
		p, err := m.plan(ctx, id, new(wholeScope))
		noError(t, err)
		if len(p.present) > 20 || to.count("list") > n/request.ListMax+6 {
			t.Errorf("%d objects: %d keys kept, %d listings", n, len(p.present), to.count("list"))
		}
		if err := runMirror(t, m); err != nil || !sameBuckets(from, to) || int(m.Present.Load()) != had {
			t.Errorf("%d objects: %d of %d found in the copy: %v", n, m.Present.Load(), had, err)
		}
		key := LogKey(id, Position{Epoch: 1, Seq: 1060})
		to.objs[key] = to.objs[key][:HeaderBlock+1]
		if err := runMirror(t, m); !errors.Is(err, ErrBadCopy) {
			t.Errorf("%d objects, one truncated: %v", n, err)
		}
	}
}

func TestComparisonReadsPastEpochsOnce(t *testing.T) {
	var gets []int
	for _, epochs := range []uint64{3, 30} {
		from, to, id := newMemBucket(), newMemBucket(), uuid.New()
		var o *owner
		for epoch := range epochs {
			o, _ = attach(t, from, id, want(epoch+1, 1, math.MaxUint64), "a")
			o.puts(1)
		}
		o.checkpoint()
		o.puts(1)
		o.checkpoint()
		modified := map[string]time.Time{}
		for key := range from.objs {
			modified[key] = time.Unix(1, 0)
		}
		pair := &Pair{From: datedBucket{from, maps.Clone(modified)}, To: datedBucket{to, modified}, Reserve: func(context.Context, int64) (func(), error) { return func() {}, nil }}
		pair.Compared = new(Comparisons)
		sync := func() (repaired, gets int) {
			before := from.count("get") + to.count("get")
			s, err := pair.Sync(ctx, id, 0)
			noError(t, err)
			return s.Repaired, from.count("get") + to.count("get") - before
		}
		sync() // copies
		sync() // compares
		_, n := sync()
		gets = append(gets, n)

		key := LogKey(id, Position{Epoch: 1})
		to.objs[key], modified[key] = make([]byte, len(to.objs[key])), time.Unix(2, 0)
		if repaired, _ := sync(); repaired != 1 || !slices.Equal(from.body(key), to.body(key)) {
			t.Errorf("%d objects were repaired after one was replaced", repaired)
		}
	}
	if gets[1] > gets[0] {
		t.Errorf("%d GETs with 3 epochs, and %d with 30", gets[0], gets[1])
	}
}

func TestDeletionsDoNotDependOnTheWindow(t *testing.T) {
	from, id := newMemBucket(), uuid.New()
	o := attach3(t, from, id, true, false)
	for _, n := range []int{200, 2} {
		o.puts(n)
		p, lsn, at := o.Stored()
		_, err := o.WriteCheckpoint(ctx, Checkpoint{p, lsn, at}, func(yield func(Entry, error) bool) {
			for e, err := range o.img.sorted() {
				if e.Location.Seq%2 == 0 && !yield(e, err) { // the other objects are garbage
					return
				}
			}
		})
		noError(t, err)
	}
	whole := cloneBucket(from)
	before := cloneBucket(whole)
	var keys []string
	for seq := range uint64(200) {
		if keys = append(keys, LogKey(id, Position{Epoch: 1, Seq: seq + 1})); seq%3 != 0 { // the source has the others again
			delete(from.objs, keys[seq])
		}
	}
	want, err := (&Pair{From: from, To: whole}).Delete(ctx, id, keys)
	if err != nil || len(want) == 0 || sameBuckets(before, whole) {
		t.Fatalf("%d objects are needed, %d of %d are left: %v", len(want), len(whole.objs), len(before.objs), err)
	}
	for _, limit := range []int{1, 16} {
		to := cloneBucket(before)
		got, err := NewDeleter(&Pair{From: from, To: to}).deleteInWindows(ctx, id, keys, limit)
		if err != nil || !slices.Equal(got, want) || !sameBuckets(to, whole) {
			t.Errorf("windows of %d: %d objects are needed, %d are left: %v", limit, len(got), len(to.objs), err)
		}
	}
}
