package volumelog

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func mirrorSource(t *testing.T) (*memBucket, uuid.UUID) {
	b, id := newMemBucket(), uuid.New()
	o, _ := attach(t, b, id, want(1, 1, 0), "a")
	o.puts(3)
	o.checkpoint()
	o.puts(2)
	return b, id
}

func runMirror(t *testing.T, m *Mirror) error {
	done, err := m.Run(t.Context())
	for _, v := range done {
		err = errors.Join(err, v.Err)
	}
	return err
}

func sameBuckets(a, b *memBucket) bool { return maps.EqualFunc(a.objs, b.objs, bytes.Equal) }

func TestMirrorResumes(t *testing.T) {
	from, _ := mirrorSource(t)
	for n := 1; n < 60; n++ {
		to := newMemBucket()
		to.failNth(n, objectstore.ErrFull)
		_ = runMirror(t, &Mirror{From: from, To: to})
		to.failNth(0, nil)
		if marked, _ := IncompleteCopies(t.Context(), to); len(marked) == 0 && len(to.objs) > 0 && !sameBuckets(from, to) {
			t.Errorf("interrupted at request %d: the partial copy is not marked", n)
		}
		m := &Mirror{From: from, To: to}
		if err := runMirror(t, m); err != nil || !sameBuckets(from, to) || int(m.Objects.Load()+m.Present.Load()) != len(from.objs) {
			t.Errorf("interrupted at request %d: %d copied, %d present, %v", n, m.Objects.Load(), m.Present.Load(), err)
		}
	}
}

func TestMirrorRefusesAnotherHistory(t *testing.T) {
	from, id := mirrorSource(t)
	key := LogKey(id, Position{Epoch: 1, Seq: 2})
	for name, change := range map[string]func(*memBucket){
		"restored there": func(b *memBucket) { restore(t, b, id, "b") },
		"truncated":      func(b *memBucket) { b.objs[key] = b.objs[key][:HeaderBlock] },
		"flipped bit":    func(b *memBucket) { b.objs[key][HeaderBlock] ^= 1 },
		"another writer": func(b *memBucket) {
			clear(b.objs)
			attach(t, b, id, want(1, 1, 0), "b")
		},
	} {
		to := cloneBucket(from)
		change(to)
		before := cloneBucket(to)
		if err := runMirror(t, &Mirror{From: from, To: to, Recheck: name == "flipped bit"}); !errors.Is(err, ErrBadCopy) || !sameBuckets(before, to) {
			t.Errorf("%s: %v; destination unchanged: %v", name, err, sameBuckets(before, to))
		}
	}
}

func TestMirrorOfADamagedSource(t *testing.T) {
	intact, id := mirrorSource(t)
	other, _ := mirrorSource(t)
	maps.Copy(intact.objs, other.objs)
	key := LogKey(id, Position{Epoch: 1, Seq: 2})
	for name, damage := range map[string]func(*memBucket){
		"missing": func(b *memBucket) { delete(b.objs, key) },
		"corrupt": func(b *memBucket) { b.objs[key][HeaderBlock] ^= 1 },
	} {
		from, to := cloneBucket(intact), newMemBucket()
		damage(from)
		if err := runMirror(t, &Mirror{From: from, To: to}); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: got %v", name, err)
		}
		if marked, _ := IncompleteCopies(t.Context(), to); !slices.Equal(marked, []uuid.UUID{id}) {
			t.Errorf("%s: incomplete volumes %v, want only the damaged one", name, marked)
		}
		if err := runMirror(t, &Mirror{From: intact, To: to}); err != nil || !sameBuckets(intact, to) {
			t.Errorf("%s: after the repair: %v", name, err)
		}
	}
}

// A hole in the copy would keep CatchUp from extending it.
func TestMirrorLeavesOutUploadsInFlight(t *testing.T) {
	from, to, id := newMemBucket(), newMemBucket(), uuid.New()
	o, _ := attach(t, from, id, want(1, 1, 0), "a")
	o.puts(2)
	wantErr(t, o.put(4, 4, 4), nil)
	done, err := (&Mirror{From: from, To: to}).Run(t.Context())
	if err != nil || done[0].Err != nil || done[0].LeftOut != 1 || to.objs[LogKey(id, Position{Epoch: 1, Seq: 4})] != nil {
		t.Errorf("%+v, %v", done, err)
	}
}

func TestMirrorOfAPurgedVolume(t *testing.T) {
	from, id := mirrorSource(t)
	backup, before, empty := cloneBucket(from), cloneBucket(from), newMemBucket()
	h, err := Newest(t.Context(), from, id)
	wantErr(t, err, nil)
	_, err = PurgeOwned(t.Context(), from, id, Owner{Nodes: []uuid.UUID{h.Writer.Node}})
	wantErr(t, err, nil)
	if err := runMirror(t, &Mirror{From: from, To: backup}); err != nil || !sameBuckets(before, backup) {
		t.Errorf("the purge changed an earlier copy (%v)", err)
	}
	if err := runMirror(t, &Mirror{From: from, To: empty}); err != nil || !sameBuckets(from, empty) {
		t.Errorf("the remains were not copied (%v)", err)
	}
	wantErr(t, runMirror(t, &Mirror{From: backup, To: from}), ErrBadCopy)
}

func TestMirrorOfAnInterruptedCreation(t *testing.T) {
	from, to := newMemBucket(), newMemBucket()
	wantErr(t, NewKeys(uuid.New(), NewKeyRing(MasterKey{1}), true).Create(t.Context(), from, nil), nil)
	if err := runMirror(t, &Mirror{From: from, To: to}); err != nil || !sameBuckets(from, to) {
		t.Errorf("a wrapped key without a log: %v", err)
	}
}

// listHook calls a function before each listing.
type listHook struct {
	objectstore.Bucket
	before func()
}

func (b listHook) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	b.before()
	return b.Bucket.List(ctx, prefix, after, limit)
}

func TestMirrorNeverCompletesAPartialImport(t *testing.T) {
	for n := 1; n < 30; n++ {
		from, id := newMemBucket(), uuid.New()
		o, _ := attach(t, from, id, want(1, 1, 0), "a")
		wantErr(t, PutDisk(t.Context(), from, id, Disk{Incomplete: true}), nil)
		o.puts(1)
		live, updated, lists := newMemBucket(), cloneBucket(from), 0
		wantErr(t, runMirror(t, &Mirror{To: live, From: listHook{from, func() {
			if lists++; lists == n {
				o.puts(3)
				wantErr(t, PutDisk(t.Context(), from, id, Disk{}), nil)
			}
		}}}), nil)
		check := func(to *memBucket, when string) {
			if d, err := ReadDisk(t.Context(), to, id); err != nil || !d.Incomplete && !sameBuckets(from, to) {
				t.Errorf("%s (listing %d): a partial image counts as complete: %v", when, n, err)
			}
		}
		check(live, "the import finished during the copy")
		for request := 1; n == 1 && request < 30; request++ {
			to := cloneBucket(updated)
			to.failNth(request, objectstore.ErrFull)
			_ = runMirror(t, &Mirror{From: from, To: to})
			to.failNth(0, nil)
			check(to, "an update was interrupted")
		}
	}
}

func TestUpdateSparesACopyThatGoesOnPastAFork(t *testing.T) {
	to, id := newMemBucket(), uuid.New()
	o, _ := attach(t, to, id, want(1, 1, 0), "a")
	o.puts(2)
	from := cloneBucket(to)
	o.puts(2)
	fork, _ := restore(t, from, id, "b")
	fork.puts(3)
	fork.checkpoint()
	before := cloneBucket(to)
	wantErr(t, runMirror(t, &Mirror{From: from, To: to}), ErrBadCopy)
	pair := &Pair{From: from, To: to, Reserve: func(context.Context, int64) (func(), error) { return func() {}, nil }}
	_, err := pair.Sync(t.Context(), id, 0)
	if wantErr(t, err, ErrDiverged); !sameBuckets(before, to) {
		t.Error("the copy was changed")
	}
}

func TestUpdateSparesARestoreThatOvertakesIt(t *testing.T) {
	from, id := newMemBucket(), uuid.New()
	o, _ := attach(t, from, id, want(1, 1, 0), "a")
	o.puts(2)
	earlier := cloneBucket(from)
	o, _ = restore(t, from, id, "a")
	o.puts(2)
	for n, lists := 1, 1; n <= lists; n++ {
		to := cloneBucket(earlier)
		lists = 0
		_ = runMirror(t, &Mirror{From: from, To: listHook{to, func() {
			if lists++; lists == n {
				restore(t, to, id, "b")
			}
		}}})
		if lists++; lists > n {
			noError(t, CheckCopy(t.Context(), to, id, Uploaded{}, DepthPayloads))
		}
	}
}
