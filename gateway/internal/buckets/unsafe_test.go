package buckets

import (
	"context"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// failingReads answers each key with its error.
type failingReads struct {
	objectstore.Bucket
	errs  map[string]error
	reads int
}

func (f *failingReads) GetRange(_ context.Context, key string, _ int64, _ []byte) (int, error) {
	f.reads++
	return 0, f.errs[key]
}

func TestArchivedObjectCountsUntilItIsReadOrGone(t *testing.T) {
	store := &failingReads{errs: map[string]error{"a": objectstore.ErrArchived, "b": objectstore.ErrArchived}}
	w := watched{store, new(bucketHealth)}
	for _, key := range []string{"a", "b", "c"} {
		_, _ = w.GetRange(t.Context(), key, 0, nil)
	}
	expect := func(reads int, keys ...string) {
		t.Helper()
		store.reads = 0
		if w.health.archived.recheck(t.Context(), w); store.reads != reads || !slices.Equal(w.health.archived.sorted(), keys) {
			t.Errorf("%q after %d reads", w.health.archived.sorted(), store.reads)
		}
	}
	expect(1, "a", "b")
	store.errs["a"] = objectstore.ErrDenied
	expect(1, "a", "b")
	store.errs["a"] = objectstore.ErrNotFound
	expect(2, "b")
	clear(store.errs)
	expect(1)
	expect(0)
}

func TestUnsafeRuleCountsUntilItIsSeenToBeGone(t *testing.T) {
	var r retention
	for i, found := range []objectstore.Retention{{ExpiresCurrent: true}, {Unreadable: []string{"lifecycle"}}, {Versioned: true}} {
		if r.judge(found); (r.unsafe.Load() != nil) != (i < 2) || r.read.Load() != (i == 2) {
			t.Errorf("wrong after %q", found)
		}
	}
}

func TestWorkingSetOpensNoProblem(t *testing.T) {
	for _, fault := range []faulty.Fault{
		{Op: objectstore.OpGet, Err: objectstore.ErrArchived}, {Op: objectstore.OpGet, Err: objectstore.ErrCorrupt},
		{Op: objectstore.OpPut, Err: objectstore.ErrFull}, {Op: objectstore.OpList, Err: objectstore.ErrDenied},
		{Op: objectstore.OpDelete, Err: objectstore.ErrUnsupported},
	} {
		store := faulty.Wrap(objectstore.NewMem())
		store.Add(fault)
		w := watched{store, new(bucketHealth)}
		lists := volumelog.WorkingSetStore{Bucket: w, Volume: uuid.New()}
		for range 2 {
			_, _ = lists.Store(t.Context(), nil)
			_, _, _ = lists.Load(t.Context())
		}
		if store.Calls(fault.Op) == 0 || w.health.now() != nil || len(w.health.archived.sorted()) > 0 {
			t.Errorf("%v: outage %v, archived %v", fault.Err, w.health.now(), w.health.archived.sorted())
		}
	}
}
