package volumelog

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// afterRecovery is the owner of twoOwners' volume after a cluster recovery.
func afterRecovery(skipped uint64) Want {
	w := want(3+skipped, 2, 100)
	w.RangeFences = true
	return w
}

func TestSkippedEpochsCostConstantRequests(t *testing.T) {
	cost := func(skipped uint64) (objects, requests int) {
		b, id, _, _ := twoOwners(t)
		before := len(b.keys(""))
		b.failNth(0, nil)
		attach(t, b, id, afterRecovery(skipped), "r")
		if v, err := Inspect(ctx, b, id, false); err != nil || v.Err != nil || v.Epoch != 3+skipped {
			t.Fatalf("%+v, %v", v, err)
		}
		restore(t, b, id, "d")
		return len(b.keys("")) - before, b.total
	}
	objects, requests := cost(256)
	if objects != 5 || requests > 100 { // two fences and an open object; the restore's fence and open object
		t.Errorf("%d objects and %d requests for an attach, an inspection and a restore", objects, requests)
	}
	if o, r := cost(4096); o != objects || r != requests {
		t.Errorf("%d objects and %d requests for 4096 epochs, %d and %d for 256", o, r, objects, requests)
	}
}

func TestRangeFenceNeedsPermission(t *testing.T) {
	b, id, _, _ := twoOwners(t)
	attach(t, b, id, want(3+minFenceRange, 2, 5), "r")
	for epoch := uint64(3); epoch < 3+minFenceRange; epoch++ {
		if h, err := ReadHeader(ctx, b, id, Position{Epoch: epoch}); err != nil || h.Format != 0 {
			t.Fatalf("epoch %d: %+v, %v", epoch, h, err)
		}
	}
}

func TestRangeFenceStopsEverySkippedEpoch(t *testing.T) {
	b, id, _, last := twoOwners(t)
	from, lsn, _ := last.Stored()
	w := afterRecovery(256)
	if _, err := CloseOlder(ctx, b, id, w, Replay{}); err != nil { // nothing but the fences stops them
		t.Fatal(err)
	}
	before := len(b.keys(""))
	wantErr(t, last.put(from.Seq, lsn+1, lsn+1), ErrFenced)
	for epoch := uint64(3); epoch < w.Epoch; epoch++ {
		lost := want(epoch, 9, lsn) // with a higher generation, too
		if epoch%2 == 0 {
			lost.From, lost.FromLSN, lost.RangeFences = from, lsn, true
		}
		_, _, err := Attach(ctx, b, id, lost, Replay{})
		wantErr(t, err, ErrFenced)
	}
	if len(b.keys("")) != before {
		t.Errorf("fenced owners have written: %v", b.keys(""))
	}
	r, _ := attach(t, b, id, w, "r")
	r.puts(1)
	follower := newImage(t, b, id)
	if _, err := Follow(ctx, b, id, Position{}, 0, 6, follower.replay()); err != nil || follower.tags() != "aaaacr" {
		t.Errorf("a follower: %v", err)
	}
}

// Each rival acts before each request of the recovered owner, and the other way round. Afterwards
// at most one of the two can write, and a reader finds every write that was confirmed.
func TestRangeFenceRaces(t *testing.T) {
	type actor func(b *memBucket, id uuid.UUID, nodes Owner) (*Writer, error)
	attaches := func(w func() Want) actor {
		return func(b *memBucket, id uuid.UUID, _ Owner) (*Writer, error) {
			writer, _, err := Attach(ctx, b, id, w(), Replay{})
			return writer, err
		}
	}
	recovered := attaches(func() Want { return afterRecovery(256) })
	for name, rival := range map[string]actor{
		"next epoch":       attaches(func() Want { return want(3, 2, 100) }),
		"skipped epoch":    attaches(func() Want { return want(6, 2, 100) }),
		"another recovery": attaches(func() Want { return afterRecovery(100) }),
		"restore": func(b *memBucket, id uuid.UUID, _ Owner) (*Writer, error) {
			writer, _, err := Restore(ctx, b, id, NewIdentity(uuid.New()), Replay{})
			return writer, err
		},
		"restore that skips": func(b *memBucket, id uuid.UUID, _ Owner) (*Writer, error) {
			writer, _, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{Lineage: true})
			return writer, err
		},
		"purge": func(b *memBucket, id uuid.UUID, o Owner) (*Writer, error) { return nil, BeginPurge(ctx, b, id, o) },
	} {
		for _, order := range [][2]actor{{recovered, rival}, {rival, recovered}} {
			for n, ran := int64(1), true; ran; n++ {
				b, id, _, last := twoOwners(t)
				winners, confirmed := 0, uint64(5)
				var writers []*Writer
				write := func(w *Writer) bool {
					p, lsn, _ := w.Stored()
					err := (&owner{w, newImage(t, b, id), "x"}).put(p.Seq, lsn+1, lsn+1)
					if err == nil {
						confirmed++
					} else if !errors.Is(err, ErrFenced) {
						t.Fatalf("%s, request %d: %v", name, n, err)
					}
					return err == nil
				}
				purged := false
				act := func(a actor) {
					switch w, err := a(b, id, last.claim()); {
					case w != nil:
						writers = append(writers, w)
						write(w)
					case err == nil:
						purged = true
						winners++
					case errors.Is(err, objectstore.ErrCorrupt):
						t.Fatalf("%s, request %d: %v", name, n, err)
					}
				}
				done := beforeRequest(b, n, func() { act(order[1]) })
				act(order[0])
				ran = done()
				for _, w := range writers {
					if write(w) {
						winners++
					}
				}
				if winners != 1 {
					t.Fatalf("%s, request %d: %d winners", name, n, winners)
				}
				if purged {
					continue
				}
				if v, err := Inspect(ctx, b, id, true); err != nil || v.Err != nil || v.LSN != confirmed {
					t.Fatalf("%s, request %d: LSN %d of %d: %v, %v", name, n, v.LSN, confirmed, v.Err, err)
				}
			}
		}
	}
}

// A lost fence frees a key in the middle of the log. A range fence there would hide later epochs.
func TestRangeFenceSkipsNoData(t *testing.T) {
	b, id, _, _ := twoOwners(t)
	later, _ := attach(t, b, id, want(4, 1, 5), "l")
	later.puts(1)
	b.set(LogKey(id, Position{Epoch: 3}), nil)
	r, _ := attach(t, b, id, afterRecovery(256), "r")
	wantTags(t, r, "aaaacl")
}

// A restore that stops reading at damage must not open an epoch that the fence has closed.
func TestRestoreWithLossPassesRangeFence(t *testing.T) {
	b, id, _, _ := twoOwners(t)
	w := afterRecovery(256)
	if _, err := CloseOlder(ctx, b, id, w, Replay{}); err != nil {
		t.Fatal(err)
	}
	b.set(LogKey(id, Position{Epoch: 2, Seq: 1}), []byte("damaged beyond any recognition"))
	_, state, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{AllowLoss: true})
	if err != nil || state.Truncated == nil || state.Epoch != w.Epoch {
		t.Errorf("%+v, %v", state, err)
	}
}

func TestCopyFollowsRangeFence(t *testing.T) {
	for name, update := range updaters {
		for _, checkpointed := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				from, id, _, _ := twoOwners(t)
				to := cloneBucket(from)
				r, _ := attach(t, from, id, afterRecovery(256), "r")
				r.puts(2)
				if checkpointed {
					r.checkpoint()
				}
				if err := update(t, from, guarded(t, to, id, 1), id); err != nil || !sameBuckets(from, to) {
					t.Errorf("%s, checkpointed: %v: %v; equal: %v", name, checkpointed, err, sameBuckets(from, to))
				}
			})
		}
	}
}

func restoreAndSkip(t *testing.T, b *memBucket, id uuid.UUID, tag string, allowLoss bool) *owner {
	t.Helper()
	img := newImage(t, b, id)
	w, _, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), img.replay(), RestoreOptions{Lineage: true, AllowLoss: allowLoss})
	wantErr(t, err, nil)
	return &owner{w, img, tag}
}

func TestErasedRestoreSharesNoKeyWithTheFormerSite(t *testing.T) {
	b, id, _, former := twoOwners(t)
	earlier := cloneBucket(b)
	r := restoreAndSkip(t, b, id, "r", false)
	r.puts(1)
	b.objs = earlier.objs
	noEarlier := func(func(uint64, func(Identity) bool) bool) {}
	wantErr(t, r.CheckEpochs(ctx, noEarlier), nil)
	former = failOver(t, b, former, true)
	former.puts(1)

	_, err := ReadFrames(ctx, b, id, r.img.entries[6].Location, 0, 1, make([]byte, FrameBytes))
	wantErr(t, err, objectstore.ErrNotFound)
	wantErr(t, r.CheckEpochs(ctx, noEarlier), ErrDiverged)
	wantErr(t, (&Pair{To: b}).CheckHistory(ctx, id, r.Uploaded()), ErrDiverged)
	claim := Owner{Nodes: []uuid.UUID{r.Identity().Node}, Epoch: r.Epoch(), Generation: r.Generation()}
	r.Uploaded().Claim(&claim)
	wantErr(t, BeginPurge(ctx, b, id, claim), ErrNotOwner)

	for range 2 {
		r.puts(1)
		r.checkpoint()
	}
	s, err := NewCollector(r.Writer).Survey(ctx, nil)
	wantErr(t, err, nil)
	foreign := func(o StoredObject) bool { return o.Dead && o.Position.Epoch == former.Epoch() }
	if s.Retained == nil || slices.ContainsFunc(s.Objects, foreign) {
		t.Errorf("survey %+v", s)
	}
}

func TestRestoresInARowSkipEpochs(t *testing.T) {
	const restores = format.MaxEpochJump/lineage.MinSkip + 2
	b, id, first, r := twoOwners(t)
	for range restores {
		r = restoreAndSkip(t, b, id, "r", false)
	}
	wantTags(t, r, "aaaac")
	if o, err := LastOwners(ctx, b, id); len(o.Writers) != restores+2 || !slices.Contains(o.Writers, first.Identity()) {
		t.Errorf("%d owners, %v", len(o.Writers), err)
	}
}

func TestSkippingRestoreSurvivesAFailureAtAnyRequest(t *testing.T) {
	for _, allowLoss := range []bool{false, true} {
		for n, failed := 1, true; failed; n++ {
			b, id := newMemBucket(), uuid.New()
			former, _ := attach(t, b, id, want(1, 1, 0), "a")
			tags := "aaa"
			if former.puts(3); allowLoss {
				b.set(LogKey(id, Position{Epoch: 1, Seq: 2}), make([]byte, HeaderBlock))
				tags = "a"
			}
			b.failNth(n, objectstore.ErrFull)
			_, _, err := RestoreWith(ctx, b, id, NewIdentity(uuid.New()), Replay{}, RestoreOptions{Lineage: true, AllowLoss: allowLoss})
			failed = err != nil
			b.failNth(0, nil)
			r := restoreAndSkip(t, b, id, "r", allowLoss)
			r.checkpoint()
			r.puts(1)
			wantErr(t, former.put(4, 4, 4), ErrFenced)
			wantTags(t, restoreAndSkip(t, b, id, "s", false), tags+"r")
			if r.Epoch() <= lineage.MinSkip || b.total > 300 {
				t.Fatalf("request %d: epoch %d after %d requests", n, r.Epoch(), b.total)
			}
		}
	}
}

func TestLostRangeFenceIsReplacedByOne(t *testing.T) {
	b, id, _, _ := twoOwners(t)
	copied := cloneBucket(b)
	r := restoreAndSkip(t, b, id, "r", false)
	r.puts(1)
	wantErr(t, b.Delete(ctx, LogKey(id, Position{Epoch: 3})), nil)
	restored := cloneBucket(b)
	r.checkpoint()
	done, err := (&Copier{From: b, To: copied}).Run(ctx)
	wantErr(t, err, nil)
	wantErr(t, done[0].Err, nil)
	for _, b := range []*memBucket{restored, copied} {
		o, _ := restore(t, b, id, "s")
		if wantTags(t, o, "aaaacr"); b.total > 300 {
			t.Errorf("%d requests", b.total)
		}
	}
}
