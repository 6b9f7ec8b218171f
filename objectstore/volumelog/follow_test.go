package volumelog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// follower is a node that holds a replica, with its image and place.
type follower struct {
	img  *image
	id   uuid.UUID
	from Position // where img stands, with lsn
	lsn  uint64
}

func newFollower(t testing.TB, b objectstore.Bucket, id uuid.UUID) *follower {
	return &follower{img: newImage(t, b, id), id: id}
}

// follow is one call, with the place kept after an error as Follow's comment says.
func (f *follower) follow(b objectstore.Bucket, until uint64) (State, error) {
	r := f.img.replay()
	reset, apply := r.Reset, r.Apply
	r.Reset = func(m *Manifest) error {
		f.from, f.lsn = Position{}, 0
		return reset(m)
	}
	r.Apply = func(h *Header) error {
		if h.FirstLSN != f.img.lsn+1 {
			return fmt.Errorf("object %v begins at LSN %d, after %d", h.Position(), h.FirstLSN, f.img.lsn)
		}
		f.from, f.lsn = Position{Epoch: h.Epoch, Seq: h.Seq + 1}, h.LastLSN
		return apply(h)
	}
	state, err := Follow(ctx, b, f.id, f.from, f.lsn, until, r)
	if err == nil {
		f.from, f.lsn = state.Position, state.LSN
	}
	return state, err
}

// reaches follows to an LSN and compares with the volume's tags up to there.
func (f *follower) reaches(until uint64, tags string) State {
	f.img.t.Helper()
	state, err := f.follow(f.img.b, until)
	if err != nil {
		f.img.t.Fatalf("follow to LSN %d: %v", until, err)
	}
	if got := f.img.tags(); got != tags[:until] || state.LSN != until || f.img.lsn != until {
		f.img.t.Fatalf("at LSN %d of %d there is %q, want %q", state.LSN, until, got, tags[:until])
	}
	return state
}

// The follower reaches a checkpoint that is newer than the one whose LSN it has read.
func TestFollowAllMeetsANewCheckpoint(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(1)
	a.checkpoint()
	a.puts(1)
	state, err := FollowAll(ctx, b, id, Position{Epoch: 1, Seq: 2}, 1, Replay{Apply: func(h *Header) error {
		if h.LastLSN == 2 {
			a.puts(1)
			a.checkpoint()
		}
		return nil
	}})
	if err != nil || state.LSN != 3 {
		t.Fatalf("LSN %d, %v", state.LSN, err)
	}
}

func TestRestoreSkipsTheEpochsOfCopiedSnapshots(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(1)
	if err := b.PutIfAbsent(ctx, SnapshotKey(id, Position{Epoch: 3, Seq: 1}), []byte("of the source's later owner")); err != nil {
		t.Fatal(err)
	}
	if _, state, err := Restore(ctx, b, id, NewIdentity(uuid.New()), Replay{}); err != nil || state.Epoch != 4 || state.LSN != 1 {
		t.Fatalf("%+v, %v", state, err)
	}
}

func TestFollowOwners(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	f := newFollower(t, b, id)
	if state := f.reaches(0, ""); !state.Position.IsZero() || len(b.ops) != 0 {
		t.Fatalf("%+v, %v", state, b.ops)
	}
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(3)
	puts := b.count("put")
	if state := f.reaches(2, "aaa"); state.Position != (Position{Epoch: 1, Seq: 3}) || state.Epoch != 1 || state.Attributes != testAttributes {
		t.Fatalf("%+v", state)
	}
	f.reaches(3, "aaa")
	before := b.total
	f.reaches(3, "aaa")
	if f.lsn = 3; b.total != before+3 { // tags reads three frames
		t.Fatalf("%d requests where nothing is new", b.total-before)
	}
	// Sent ahead of a missing number: not of the log, before the fence and behind it.
	if err := a.put(5, 5, 5); err != nil {
		t.Fatal(err)
	}
	_, err := f.follow(b, 5)
	wantErr(t, err, ErrNotReached)
	if b.count("put") != puts+1 {
		t.Fatal("a follower has put something")
	}
	attach(t, b, id, want(2, 1, 3), "x") // opens an epoch and puts nothing else
	c, _ := attach(t, b, id, want(4, 1, 3), "c")
	c.puts(3)
	if state := f.reaches(6, "aaaccc"); state.Position != (Position{Epoch: 4, Seq: 4}) || f.img.resets != 1 || state.Fences != 3 {
		t.Fatalf("%+v, %d resets", state, f.img.resets)
	}
	newFollower(t, b, id).reaches(5, "aaaccc")
}

// Of what another lineage has put above the LSN that the own owner has told nothing is seen, in objects or in checkpoints.
func TestFollowStopsAtUntil(t *testing.T) {
	b, id := newCollected(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(4)
	r, _ := restore(t, b, id, "r")
	if err := r.put(1, 5, 7); err != nil {
		t.Fatal(err)
	}
	f := newFollower(t, b, id)
	f.reaches(3, "aaaa")
	f.reaches(4, "aaaa")
	_, err := f.follow(b, 6) // inside of an object: no owner says so
	wantErr(t, err, ErrNotReached)
	if f.img.lsn != 4 {
		t.Fatalf("LSN %d", f.img.lsn)
	}
	m := r.checkpoint()
	late, fresh := newFollower(t, b, id), newFollower(t, b, id)
	late.from, late.lsn = Position{Epoch: 1, Seq: 3}, 2
	b.collect(id, m.Position)
	for _, f := range []*follower{late, fresh} {
		_, err := f.follow(b, 4)
		if wantErr(t, err, ErrNotReached); f.img.resets != 0 || len(f.img.applied) != 0 {
			t.Fatalf("%d resets, applied %v", f.img.resets, f.img.applied)
		}
		f.reaches(7, "aaaarrr")
	}
	f.reaches(7, "aaaarrr")
}

// An object that a listing does not show yet is found by its key; a bucket that lost one is damaged.
func TestFollowOldListingsAndGaps(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(5)
	c, _ := attach(t, b, id, want(2, 1, 5), "c")
	c.puts(3)
	old := &badLists{memBucket: b, change: func(prefix string, page []objectstore.Info) []objectstore.Info {
		return slices.DeleteFunc(slices.Clone(page), func(i objectstore.Info) bool { return i.Key > LogKey(id, Position{Epoch: 1, Seq: 2}) })
	}}
	f := newFollower(t, old, id)
	f.reaches(8, "aaaaaccc")
	b.set(LogKey(id, Position{Epoch: 1, Seq: 3}), nil)
	_, err := newFollower(t, b, id).follow(b, 8)
	wantErr(t, err, ErrGap)
	f.from, f.lsn = Position{Epoch: 1, Seq: 4}, 3
	_, err = f.follow(b, 8)
	wantErr(t, err, ErrGap)
}

func TestFollowArguments(t *testing.T) {
	for _, x := range []struct {
		id   uuid.UUID
		from Position
		lsn  uint64
	}{{uuid.Nil, Position{}, 0}, {uuid.New(), Position{}, 1}, {uuid.New(), Position{Epoch: 2, Seq: 0}, 1}, {uuid.New(), Position{Epoch: 0, Seq: 2}, 1}} {
		if _, err := Follow(ctx, newMemBucket(), x.id, x.from, x.lsn, 9, Replay{}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v: %v", x, err)
		}
	}
}

// Owners come and go, write checkpoints and collect the log, a request fails now and then; whenever the watermark moves followers of every
// age have what the owner has.
func TestFollowCampaign(t *testing.T) {
	unsteady(t)
	from, to := faultSeeds(t, 20, 10)
	resets, failed := 0, 0
	for seed := from; seed < to; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			b, id := newCollected(), uuid.New()
			o, _ := attach(t, b, id, want(1, 1, 0), "a")
			tags, followers := "", []*follower{newFollower(t, b, id)}
			down := errors.New("down")
			for step := range 60 {
				switch n := rng.IntN(12); {
				case n == 0:
					_, lsn, _ := o.Stored()
					o, _ = attach(t, b, id, want(o.Epoch()+1+rng.Uint64N(2), o.Generation(), lsn), string(rune('b'+step%25)))
				case n == 1 && len(tags) > 0:
					o, _ = restore(t, b, id, string(rune('b'+step%25)))
				case n == 2 && len(tags) > 0:
					if p, _, _ := o.Stored(); p.Seq > 1 {
						if m := o.checkpoint(); rng.IntN(2) == 0 {
							b.collect(id, m.Position)
						}
						if _, err := o.CollectCheckpoints(ctx); err != nil {
							t.Fatal(err)
						}
					}
				case n == 3 && len(followers) < 5:
					followers = append(followers, newFollower(t, b, id))
				case n < 8:
					p, lsn, _ := o.Stored()
					end := lsn + 1 + rng.Uint64N(3)
					if err := o.put(p.Seq, lsn+1, end); err != nil {
						t.Fatal(err)
					}
					for range end - lsn {
						tags += o.tag
					}
				default:
					f := followers[rng.IntN(len(followers))]
					before := f.img.resets
					b.failNth(1+rng.IntN(12), down)
					_, err := f.follow(b, uint64(len(tags)))
					b.failNth(0, nil)
					if err != nil {
						failed++
						if !errors.Is(err, down) {
							t.Fatalf("seed %d, step %d: %v", seed, step, err)
						}
					}
					f.reaches(uint64(len(tags)), tags)
					if before > 0 {
						resets += f.img.resets - before
					}
				}
				if t.Failed() {
					t.Fatalf("seed %d, step %d", seed, step)
				}
			}
		})
	}
	t.Logf("campaign: seeds %d to %d of followers of several owners; %d calls met with a failure, %d began anew from a checkpoint", from, to-1, failed, resets)
	if to-from > 5 && (failed == 0 || resets == 0) {
		t.Error("something never happened")
	}
}
