package volumelog

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// shuffled lets parallel requests land in a random order, and calls check after each change.
type shuffled struct {
	*memBucket
	check func(key string)

	order          sync.Mutex
	rng            *rand.Rand
	inFlight, most int
}

func (b *shuffled) land(key string, change func() error) error {
	b.order.Lock()
	b.inFlight++
	b.most = max(b.most, b.inFlight)
	delay := time.Duration(b.rng.Int64N(int64(time.Second)))
	b.order.Unlock()
	time.Sleep(delay)
	b.order.Lock()
	defer b.order.Unlock()
	b.inFlight--
	defer b.check(key)
	return change()
}

func (b *shuffled) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return b.land(key, func() error { return b.memBucket.PutIfAbsent(ctx, key, body) })
}

func (b *shuffled) Delete(ctx context.Context, keys ...string) (err error) {
	for _, key := range keys {
		err = errors.Join(err, b.land(key, func() error { return b.memBucket.Delete(ctx, key) }))
	}
	return err
}

// guarded returns to, and fails the test if a change leaves the volume unrestorable or shorter.
func guarded(t *testing.T, to *memBucket, id uuid.UUID, seed uint64) *shuffled {
	var reached uint64
	b := &shuffled{memBucket: to, rng: rand.New(rand.NewPCG(seed, 0)), check: func(key string) {
		_, state, err := RestoreWith(ctx, cloneBucket(to), id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{CheckData: true})
		if err != nil || state.LSN < reached {
			t.Errorf("seed %d, after %s: a restore reaches LSN %d, and %d before: %v", seed, key, state.LSN, reached, err)
		}
		reached = state.LSN
	}}
	b.check("the last copy")
	return b
}

// overlapped stores n objects that were all built before the first was stored.
func (o *owner) overlapped(n uint64) {
	p, lsn, _ := o.Stored()
	var headers []*Header
	var bodies [][]byte
	for i := range n {
		h, body := o.object(p.Seq+i, lsn+i+1, lsn+i+1)
		headers, bodies = append(headers, h), append(bodies, body)
	}
	for i, h := range headers {
		wantErr(o.img.t, errors.Join(o.Put(ctx, h.Seq, bodies[i]), o.img.replay().Apply(h)), nil)
	}
}

var updaters = map[string]func(*testing.T, objectstore.Bucket, objectstore.Bucket, uuid.UUID) error{
	"Mirror": func(t *testing.T, from, to objectstore.Bucket, _ uuid.UUID) error {
		return runMirror(t, &Mirror{From: from, To: to})
	},
	"CatchUp": func(t *testing.T, from, to objectstore.Bucket, id uuid.UUID) error {
		_, err := CatchUp(t.Context(), from, to, id, Position{})
		return err
	},
}

// outrun returns a source that has moved on by two epochs, and its earlier copy. If collected is
// set, the source has dropped two objects that the copy lacks.
func outrun(t *testing.T, collected bool) (from, earlier *memBucket, id uuid.UUID) {
	from, id = newMemBucket(), uuid.New()
	o, _ := attach(t, from, id, want(1, 1, 0), "a")
	o.SetEncoding(Encoding{Format: Format3})
	wantErr(t, o.PutSettings(ctx, Settings{UploadAhead: 3}), nil)
	o.puts(2)
	earlier = cloneBucket(from)
	o.overlapped(4)
	o.puts(3)
	o, _ = attach(t, from, id, want(2, 1, 9), "b")
	o.overlapped(3)
	if collected {
		for lsn, at := range map[uint64]Position{7: {Epoch: 1, Seq: 7}, 11: {Epoch: 2, Seq: 2}} {
			delete(o.img.entries, lsn)
			from.set(LogKey(id, at), nil)
		}
		o.checkpoint()
	}
	o.overlapped(4)
	o, _ = attach(t, from, id, want(4, 1, 16), "c")
	o.puts(2)
	return from, earlier, id
}

func TestUpdateKeepsTheCopyRestorable(t *testing.T) {
	for name, update := range updaters {
		for seed := range uint64(8) {
			synctest.Test(t, func(t *testing.T) {
				from, earlier, id := outrun(t, seed%2 == 0)
				to := guarded(t, earlier, id, seed)
				if err := update(t, from, to, id); err != nil || !sameBuckets(from, earlier) || to.most < 2 {
					t.Errorf("%s, seed %d: %v; equal: %v; at most %d requests in parallel", name, seed, err, sameBuckets(from, earlier), to.most)
				}
			})
		}
	}
}

// Either command completes what either has begun.
func TestUpdateResumesAfterAnyRequest(t *testing.T) {
	from, earlier, id := outrun(t, true)
	for first, interrupted := range updaters {
		for n, cut := 1, true; cut; n++ {
			left, changes := cloneBucket(earlier), 0
			cut = false
			var mu sync.Mutex
			left.hook = func(op, _ string) error {
				mu.Lock()
				defer mu.Unlock()
				if op == "put" || op == "delete" {
					changes++
				}
				if cut = changes >= n; cut {
					return objectstore.ErrFull
				}
				return nil
			}
			_ = interrupted(t, from, left, id)
			for second, resume := range updaters {
				synctest.Test(t, func(t *testing.T) {
					to := cloneBucket(left)
					if err := resume(t, from, guarded(t, to, id, uint64(n)), id); err != nil || !sameBuckets(from, to) {
						t.Errorf("%s cut at change %d, then %s: %v; equal: %v", first, n, second, err, sameBuckets(from, to))
					}
				})
			}
		}
	}
}

func TestDamagedSourceDoesNotSpoilTheCopy(t *testing.T) {
	intact, earlier, id := outrun(t, true)
	for key := range intact.objs {
		if earlier.objs[key] != nil {
			continue
		}
		for name, damage := range map[string]func(*memBucket){
			"missing": func(b *memBucket) { delete(b.objs, key) },
			"corrupt": func(b *memBucket) { b.objs[key][len(b.objs[key])-9] ^= 1 },
		} {
			if _, inLog := parsePosition(key[len(logPrefix(id)):]); name == "corrupt" && !inLog {
				continue // only log objects are checked before they are copied
			}
			synctest.Test(t, func(t *testing.T) {
				from, to := cloneBucket(intact), cloneBucket(earlier)
				damage(from)
				_ = runMirror(t, &Mirror{From: from, To: guarded(t, to, id, 1)})
				if err := runMirror(t, &Mirror{From: intact, To: guarded(t, to, id, 1)}); err != nil || !sameBuckets(intact, to) || t.Failed() {
					t.Fatalf("%s %s, after the repair: %v", name, key, err)
				}
			})
		}
	}
}

// An earlier release copied objects beyond the gap first.
func TestUpdateRepairsACopyWithAGap(t *testing.T) {
	from, to, id := outrun(t, true)
	for _, key := range from.keys(logPrefix(id)) {
		to.set(key, from.body(key))
	}
	if err := runMirror(t, &Mirror{From: from, To: to}); err != nil || !sameBuckets(from, to) {
		t.Errorf("%v; equal: %v", err, sameBuckets(from, to))
	}
}

func TestUpdateLeavesARestoredCopyAlone(t *testing.T) {
	from, to, id := outrun(t, true)
	restored := sync.OnceFunc(func() { restore(t, to, id, "x") })
	err := runMirror(t, &Mirror{To: to, From: getHook{from, func(key string) {
		if key == LogKey(id, Position{Epoch: 2, Seq: 3}) { // the log is closed by now
			restored()
		}
	}}})
	wantErr(t, err, ErrBadCopy)
	before := cloneBucket(to)
	wantErr(t, runMirror(t, &Mirror{From: from, To: to}), ErrBadCopy)
	if v, err := Inspect(ctx, to, id, true); err != nil || v.Err != nil || v.Generation != LineageStride || !sameBuckets(before, to) {
		t.Errorf("%+v, %v", v, err)
	}
}

// getHook calls a function before each Get.
type getHook struct {
	objectstore.Bucket
	before func(key string)
}

func (b getHook) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b.before(key)
	return b.Bucket.Get(ctx, key, limit)
}

// A late PUT can store a second attempt at a checkpoint after the first was copied and collected.
func TestUpdateAcceptsAnotherAttemptAtACheckpoint(t *testing.T) {
	for name, change := range map[string]func(*Manifest){
		"same size":    func(*Manifest) {},
		"other size":   func(m *Manifest) { m.Name += strings.Repeat("x", 100) },
		"other writer": func(m *Manifest) { m.Writer = NewIdentity(uuid.New()) },
	} {
		from, id := newMemBucket(), uuid.New()
		o, _ := attach(t, from, id, want(1, 1, 0), "a")
		o.puts(2)
		o.checkpoint()
		to, key := cloneBucket(from), from.keys(checkpointPrefix(id))[0]
		for range 2 {
			o.puts(1)
			o.checkpoint()
		}
		m, err := DecodeManifest(from.body(key))
		wantErr(t, err, nil)
		m.Attempt = uuid.New()
		change(m)
		body, err := format.EncodeSigned(m, nil)
		wantErr(t, err, nil)
		from.set(key, body)
		err = runMirror(t, &Mirror{From: from, To: to, Recheck: true})
		if foreign := name == "other writer"; foreign && !errors.Is(err, ErrBadCopy) || !foreign && err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// syncOvertaken syncs the source of outrun as its owner, and opens the next epoch during the copy.
func syncOvertaken(t *testing.T, from, to *memBucket, id uuid.UUID) error {
	failover := sync.OnceFunc(func() { attach(t, from, id, want(5, 1, 18), "d") })
	pair := &Pair{To: to, Reserve: func(context.Context, int64) (func(), error) { return func() {}, nil }}
	pair.From = getHook{from, func(key string) {
		if key == LogKey(id, Position{Epoch: 2, Seq: 3}) {
			failover()
		}
	}}
	_, err := pair.Sync(t.Context(), id, 4)
	return err
}

// The successor may have closed the copy's log at another place.
func TestFormerOwnerPutsNoCheckpointInTheCopy(t *testing.T) {
	from, to, id := outrun(t, true)
	wantErr(t, syncOvertaken(t, from, to, id), ErrFenced)
	if keys := to.keys(checkpointPrefix(id)); len(keys) > 0 {
		t.Errorf("it put %v", keys)
	}
}

// The successor may have begun its own first copy, in any order.
func TestFormerOwnerReportsNoFirstCopy(t *testing.T) {
	from, _, id := outrun(t, true)
	wantErr(t, syncOvertaken(t, from, newMemBucket(), id), ErrFenced)
}

// Its log may become readable at any point, and must not announce a missing snapshot then.
func TestRepairOfACopyBeginsWithSnapshots(t *testing.T) {
	from, to, id := outrun(t, true)
	to.set(LogKey(id, Position{Epoch: 4}), from.body(LogKey(id, Position{Epoch: 4})))
	snapshot := SnapshotKey(id, Position{Epoch: 4, Seq: 1})
	from.set(snapshot, []byte("manifest"))
	synctest.Test(t, func(t *testing.T) {
		checked := &shuffled{memBucket: to, rng: rand.New(rand.NewPCG(1, 0)), check: func(key string) {
			if strings.HasPrefix(key, logPrefix(id)) && to.body(snapshot) == nil {
				t.Errorf("%s precedes the snapshot", key)
			}
		}}
		wantErr(t, runMirror(t, &Mirror{From: from, To: checked}), nil)
	})
}

// A standby may read the copy between a crossing's checkpoint and the removal of its fences.
func TestForkLooksBehindATemporaryFence(t *testing.T) {
	from, to, id := outrun(t, true)
	to.hook = func(op, _ string) error {
		if op == "delete" {
			return objectstore.ErrFull
		}
		return nil
	}
	_, err := CatchUp(t.Context(), from, to, id, Position{})
	wantErr(t, err, objectstore.ErrFull)
	original, err := ReadFork(ctx, from, id, 2, 1)
	wantErr(t, err, nil)
	if copied, err := ReadFork(ctx, to, id, 2, 1); err != nil || copied != original {
		t.Errorf("got %+v, %v; want %+v", copied, err, original)
	}
}

// The manifest of an interrupted update arrives after any change of the next one, which crosses a gap behind it.
func TestManifestArrivesDuringTheNextUpdate(t *testing.T) {
	from, earlier, id := outrun(t, false)
	o, _ := attach(t, from, id, want(5, 1, 18), "d")
	collect := func() {
		o.puts(3)
		at, lsn, _ := o.Stored()
		delete(o.img.entries, lsn-1)
		from.set(LogKey(id, Position{Epoch: at.Epoch, Seq: at.Seq - 2}), nil)
		o.checkpoint()
	}
	collect()
	late := from.keys(checkpointPrefix(id))[0]
	manifest := from.body(late)
	earlier.hook = func(op, key string) error {
		if op == "put" && key == late {
			return objectstore.ErrFull
		}
		return nil
	}
	if runMirror(t, &Mirror{From: from, To: earlier}) == nil {
		t.Fatal("the update was not interrupted")
	}
	from.set(late, nil)
	collect()
	for name, update := range updaters {
		synctest.Test(t, func(t *testing.T) {
			to := cloneBucket(earlier)
			checked := guarded(t, to, id, 1)
			check := checked.check
			checked.check = func(key string) {
				check(key)
				arrived := cloneBucket(to)
				arrived.set(late, manifest)
				if _, state, err := RestoreWith(ctx, arrived, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{CheckData: true}); err != nil || state.LSN < 21 {
					t.Errorf("%s, after %s: a restore reaches LSN %d: %v", name, key, state.LSN, err)
				}
			}
			if err := update(t, from, checked, id); err != nil || !sameBuckets(from, to) {
				t.Errorf("%s: %v; equal: %v", name, err, sameBuckets(from, to))
			}
		})
	}
}

// The deletion of a temporary fence may arrive after the object that replaces it. History may need
// that object although the checkpoint does not.
func TestUpdateDeletesNoKeyThatHoldsData(t *testing.T) {
	for _, gap := range []bool{false, true} {
		from, to, id := outrun(t, false)
		o, _ := attach(t, from, id, want(5, 1, 18), "d")
		for _, lsn := range []uint64{4, 7, 11} {
			delete(o.img.entries, lsn)
		}
		o.checkpoint()
		if gap {
			from.set(LogKey(id, Position{Epoch: 1, Seq: 7}), nil)
		}
		to.hook = func(op, key string) error {
			if size := len(from.body(key)); op == "delete" && (size > HeaderBlock || size > 0 && !gap) {
				t.Errorf("gap %v: DELETE of %s", gap, key)
			}
			return nil
		}
		if err := runMirror(t, &Mirror{From: from, To: to}); err != nil || !sameBuckets(from, to) {
			t.Errorf("gap %v: %v; equal: %v", gap, err, sameBuckets(from, to))
		}
	}
}

// The source has collected an object, and a late fence has its key. The former owner copies the object
// after its successor has listed the copy.
func TestFormerOwnerFillsAKeyDuringASync(t *testing.T) {
	from, to, id := outrun(t, true)
	at := Position{Epoch: 1, Seq: 3}
	key, object := LogKey(id, at), from.body(LogKey(id, at))
	o, _ := attach(t, from, id, want(5, 1, 18), "d")
	delete(o.img.entries, 3)
	o.checkpoint()
	from.set(key, nil)
	_, err := (&walker{b: from, id: id, pos: at, lsn: 2}).fencer(NewIdentity(uuid.New()), 1, Attributes{})(ctx)
	wantErr(t, err, nil)
	pair := &Pair{To: to, Reserve: func(context.Context, int64) (func(), error) { return func() {}, nil }}
	pair.From = getHook{from, func(read string) {
		if read == key {
			to.set(key, object)
		}
	}}
	if s, err := pair.Sync(t.Context(), id, 5); err != nil || s.LSN != 18 || s.Repaired != 0 {
		t.Errorf("%+v, %v", s, err)
	}
}
