package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// eventTrail collects the events of an engine.
type eventTrail struct {
	mu    sync.Mutex
	texts map[string]string // by type
}

func (l *eventTrail) text(kind string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.texts[kind]
}

// openLazy opens an engine that uploads only on request.
func (w *world) openLazy(t *testing.T, node uuid.UUID) (*Engine, *eventTrail) {
	t.Helper()
	l := &eventTrail{texts: map[string]string{}}
	o := w.options(t)
	o.Node, o.MaxObjectAge, o.JournalBytes, o.CheckpointObjects = node, time.Hour, 4<<20, 100
	o.Events = func(e Event) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.texts[e.Type] = e.Text
	}
	e, err := Open(t.Context(), o)
	succeed(t, err)
	return e, l
}

// run opens volume a on a new engine, calls f once it has settled, and closes the engine.
func (w *world) run(t *testing.T, f func(*Volume, *eventTrail)) {
	t.Helper()
	e, events := w.openLazy(t, testNode)
	defer closeEngine(t, e)
	v, err := e.Volume(t.Context(), w.config("a", 1))
	succeed(t, err)
	time.Sleep(time.Second) // fake time
	f(v, events)
}

// combine copies the journal, the maps and the bucket of three worlds into a new one.
func combine(t *testing.T, journal, maps, bucket *world) *world {
	w := &world{
		disk:  journal.disk.CrashClone(nil, vfs.CrashOptions{Survive: vfs.SurviveAll}),
		store: maps.store.CrashClone(), bucket: objectstore.NewMem(),
	}
	infos, err := bucket.bucket.List(t.Context(), "", "", 1000)
	succeed(t, err)
	for _, info := range infos {
		body, err := bucket.bucket.Get(t.Context(), info.Key, info.Size)
		succeed(t, err)
		succeed(t, w.bucket.PutIfAbsent(t.Context(), info.Key, body))
	}
	return w
}

// firstBlocks returns the fill byte of each of the first three blocks, as in "113".
func firstBlocks(t *testing.T, v *Volume) string {
	t.Helper()
	b, err := v.Read(t.Context(), 0, 3*4096)
	succeed(t, err)
	defer b.Release()
	data := bytes.Join(b.Buffers(), nil)
	return fmt.Sprintf("%d%d%d", data[0], data[4096], data[8192])
}

// restoreElsewhere restores volume a on another node, calls f, and returns that node's world.
func (w *world) restoreElsewhere(t *testing.T, f func(*Volume)) *world {
	t.Helper()
	other := newWorld()
	other.bucket = w.bucket
	e, _ := other.openLazy(t, uuid.New())
	defer closeEngine(t, e)
	v, _, err := e.Restore(t.Context(), other.config("a", 1))
	succeed(t, err)
	f(v)
	return other
}

// eras returns copies of one node at three times, an empty node, and one with another volume.
//
//	            bucket  with the journal
//	superseded  111     222   then the journal was missing for one start
//	old         113     143
//	current     543     546
func eras(t *testing.T) map[string]*world {
	w, foreign := newWorld(), newWorld()
	for i, w := range []*world{w, foreign} {
		e, _ := w.openLazy(t, testNode)
		v := create(t, e, w.config("a", byte(1+i)))
		put(t, v, 0, 3*4096, byte(1+8*i))
		succeed(t, e.Drain(t.Context()))
		for block := range int64(3) {
			put(t, v, block*4096, 4096, byte(2+7*i))
		}
		closeEngine(t, e)
	}
	all := map[string]*world{"empty": newWorld(), "foreign": foreign, "current": w, "superseded": combine(t, w, w, w)}
	w.disk = vfs.NewMem()
	w.run(t, func(v *Volume, _ *eventTrail) {
		wantLoss(t, v)
		put(t, v, 8192, 4096, 3)
		succeed(t, v.e.Drain(t.Context()))
		put(t, v, 4096, 4096, 4)
		synctest.Wait()
		all["old"] = combine(t, w, w, w)
		put(t, v, 0, 4096, 5)
		succeed(t, v.e.Drain(t.Context()))
		put(t, v, 8192, 4096, 6)
	})
	return all
}

func wantLoss(t *testing.T, v *Volume) {
	t.Helper()
	if err := v.Flush(t.Context()); !errors.Is(err, ErrLostWrites) {
		t.Errorf("the first flush returned %v", err)
	}
}

// Each combination ends with the newest data of which any part knows, with an earlier state and a
// reported loss, or with a refusal. The bucket never goes back and never mixes two histories.
func TestJournalMapsAndBucketInEveryCombination(t *testing.T) {
	testtier.SlowUnderRace(t)
	names := []string{"empty", "foreign", "superseded", "old", "current"}
	acked := []string{"", "", "222", "143", "546"}
	uploaded := []string{"", "", "111", "113", "543"}
	synctest.Test(t, func(t *testing.T) {
		all := eras(t)
		for i := range 125 {
			j, m, b := i/25, i/5%5, i%5
			name := fmt.Sprintf("%s journal, %s maps, %s bucket", names[j], names[m], names[b])
			w := combine(t, all[names[j]], all[names[m]], all[names[b]])
			want := uploaded[b]
			w.run(t, func(v *Volume, events *eventTrail) {
				if s := v.Status(); s.State != StateAvailable {
					// A complete bucket suffices, unless journal and maps were rolled back together.
					if s.Reason == "" || want != "" && b >= max(j, m) && (j != m || j == b || j < 2) {
						t.Errorf("%s: %s: %q", name, s.State, s.Reason)
					}
					return
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := v.Wait(ctx, Object); err != nil {
					t.Errorf("%s: available, but uploads fail: %v", name, err)
					return
				}
				if j == max(j, m, b) {
					want = acked[j]
				} else if !errors.Is(v.Flush(ctx), ErrLostWrites) || events.text("writes_lost") == "" {
					t.Errorf("%s: no loss is reported", name)
				}
				if got := firstBlocks(t, v); got != want {
					t.Errorf("%s: reads %s, want %s", name, got, want)
				}
			})
			if want != "" {
				w.restoreElsewhere(t, func(v *Volume) {
					if got := firstBlocks(t, v); got != want {
						t.Errorf("%s: the bucket holds %s, want %s", name, got, want)
					}
				})
			}
		}
	})
}

// The power fails at each step of the start that finds the superseded journal.
func TestSupersededJournalIsSetAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := eras(t)
		for _, maps := range []string{"old", "empty"} {
			for step, crashed := int64(1), true; crashed; step++ {
				w := combine(t, all["superseded"], all[maps], all["old"])
				e, events := w.openLazy(t, testNode)
				var steps atomic.Int64
				next := make(chan *world, 1)
				w.setFault(func(op string) error {
					durable := strings.HasPrefix(op, "sync") || slices.Contains([]string{"put", "apply", "drop"}, op)
					if durable && steps.Add(1) == step {
						next <- w.crash(rand.New(rand.NewPCG(uint64(step), 1)))
					}
					return nil
				})
				_, _ = e.Volume(t.Context(), w.config("a", 1)) // the power may fail in either call
				time.Sleep(time.Second)
				_ = e.Close(t.Context())
				w.setFault(nil)
				after := w
				if crashed = len(next) > 0; crashed {
					after = <-next
				}
				after.run(t, func(v *Volume, later *eventTrail) {
					if got := firstBlocks(t, v); got != "113" {
						t.Fatalf("%s maps, step %d: reads %s", maps, step, got)
					}
					wantLoss(t, v)
					succeed(t, v.e.Drain(t.Context()))
					text := events.text("journal_superseded") + later.text("journal_superseded")
					dir := text[strings.LastIndex(text, " ")+1:]
					data, err := vfs.ReadFile(after.disk, dir+"/data", 1<<20)
					succeed(t, err)
					index, err := vfs.ReadFile(after.disk, dir+"/index", 1<<20)
					succeed(t, err)
					if !bytes.Equal(data, bytes.Repeat([]byte{2}, 3*4096)) || !bytes.HasSuffix(index, []byte(" data 8192 4096 8192 4096\n")) {
						t.Fatalf("%s maps, step %d: saved %d bytes and\n%s", maps, step, len(data), index)
					}
				})
			}
		}
	})
}

// Only the map can tell: nothing was uploaded after the journal was copied.
func TestStaleJournalWithoutLaterUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		var old *world
		w.run(t, func(v *Volume, _ *eventTrail) {
			old = combine(t, w, w, w)
			put(t, v, 0, 4096, 7)
		})
		combine(t, old, w, w).run(t, func(v *Volume, _ *eventTrail) {
			wantLoss(t, v)
			if got := firstBlocks(t, v); got != "546" {
				t.Errorf("reads %s", got)
			}
		})
	})
}

// A start without the journal supersedes nothing if the volume was never served.
func TestJournalReturnsBeforeVolumeIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		current := eras(t)["current"]
		w := combine(t, newWorld(), current, newWorld())
		w.run(t, func(*Volume, *eventTrail) {})
		combine(t, current, w, current).run(t, func(v *Volume, _ *eventTrail) {
			succeed(t, v.Flush(t.Context()))
			if got := firstBlocks(t, v); got != "546" {
				t.Errorf("reads %s", got)
			}
		})
	})
}

// Unclean stops at ack=memory raise the generation of a rolled-back node past that of the bucket.
func TestSupersededJournalWithHigherGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := eras(t)
		w := combine(t, all["superseded"], all["superseded"], all["old"])
		for range 4 {
			e, _ := w.openLazy(t, testNode)
			cfg := w.config("a", 1)
			cfg.Policy = Policy{Ack: Memory, Flush: Local}
			v, err := e.Volume(t.Context(), cfg)
			succeed(t, err)
			if v.Wait(t.Context(), Object) == nil {
				t.Error("the superseded journal was uploaded")
			}
			w = w.crash(rand.New(rand.NewPCG(1, 1)))
			_ = e.Close(t.Context()) // its disk is dead
		}
	})
}

// The journal is swapped for one from which the same volume was once deleted.
func TestJournalThatForgotTheVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		deleted := combine(t, w, w, w)
		deleted.run(t, func(v *Volume, _ *eventTrail) { succeed(t, v.e.Forget(t.Context(), v.id, nil, false)) })
		combine(t, deleted, w, w).run(t, func(v *Volume, events *eventTrail) {
			if got := firstBlocks(t, v); got != "543" || events.text("writes_lost") == "" {
				t.Errorf("reads %s, and reports %q", got, events.text("writes_lost"))
			}
			wantLoss(t, v)
		})
	})
}

// A gateway and its bucket are cloned, both go on, and one gets the other's journal.
func TestJournalOfAClone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		clone := combine(t, w, w, w)
		w.run(t, func(v *Volume, _ *eventTrail) {
			put(t, v, 0, 4096, 7)
			succeed(t, v.Wait(t.Context(), Object))
		})
		clone.run(t, func(*Volume, *eventTrail) {})
		clone.run(t, func(v *Volume, _ *eventTrail) {
			put(t, v, 4096, 4096, 8)
			put(t, v, 8192, 4096, 9)
		})
		combine(t, clone, w, w).run(t, func(v *Volume, _ *eventTrail) {
			if v.Status().State != StateFailed {
				t.Errorf("serves %s, a mixture of 746 and 589", firstBlocks(t, v))
			}
		})
	})
}

// A run that only uploads must remember that, or the next would fence an incomplete bucket copy.
func TestCleanStopRemembersUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		before := combine(t, w, w, w)
		w.run(t, func(v *Volume, _ *eventTrail) { succeed(t, v.Wait(t.Context(), Object)) })
		combine(t, w, w, before).run(t, func(v *Volume, _ *eventTrail) {
			if v.Status().BucketDamage == "" {
				t.Error("the incomplete bucket was continued")
			}
		})
	})
}

func TestRestoreOverOrphanedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		e, events := w.openLazy(t, testNode)
		defer closeEngine(t, e)
		if _, _, err := e.Restore(t.Context(), w.config("a", 1)); err == nil || !strings.Contains(err.Error(), "--allow-loss") {
			t.Fatal(err)
		}
		v, _, err := e.RestoreWith(t.Context(), w.config("a", 1), RestoreOptions{AllowLoss: true})
		succeed(t, err)
		_, dir, _ := strings.Cut(events.text("journal_superseded"), "saved in ")
		if !strings.Contains(dir, uuid.UUID(e.JournalIncarnation()).String()) {
			t.Errorf("%q does not name the journal in printable form", dir)
		}
		saved, err := vfs.ReadFile(w.disk, dir+"/data", 1<<20)
		succeed(t, err)
		if got := firstBlocks(t, v); got != "543" || !bytes.Contains(saved, bytes.Repeat([]byte{6}, 4096)) {
			t.Errorf("reads %s, or the last write was not saved", got)
		}
	})
}

func TestRebuildDoesNotTakeVolumeFromNewOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := eras(t)["current"]
		owner := w.restoreElsewhere(t, func(*Volume) {})
		for name, maps := range map[string]*homemap.Mem{"empty": homemap.NewMem(), "the new owner's": owner.store} {
			combine(t, w, &world{store: maps}, w).run(t, func(v *Volume, events *eventTrail) {
				if s := v.Status(); s.State != StateFenced || events.text("journal_superseded") != "" {
					t.Errorf("with %s maps: %s: %s", name, s.State, s.Reason)
				}
			})
		}
	})
}

// A bucket rollback erases a restore, and the former site reuses the restored volume's LSNs.
// No node may build the map from that bucket.
func TestMapIsNotBuiltFromTheFormerSitesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := func(w *world) *Engine {
			o := w.options(t)
			o.FormatLevel = formatLevel6
			e, err := Open(t.Context(), o)
			succeed(t, err)
			return e
		}
		write := func(v *Volume, fill byte) {
			put(t, v, 0, 3*4096, fill)
			succeed(t, v.Wait(t.Context(), Object))
		}
		former := newWorld()
		e, restored := open(former), former
		write(create(t, e, former.config("a", 1)), 1)
		closeEngine(t, e)

		var at home.Meta
		var epoch, generation uint64
		for _, writes := range []bool{true, false} { // no data follows the second restore
			restored = combine(t, newWorld(), newWorld(), restored)
			e = open(restored)
			v, _, err := e.Restore(t.Context(), restored.config("a", 1))
			if succeed(t, err); writes {
				write(v, 2)
			}
			time.Sleep(time.Second)
			at, epoch, generation = v.home.At(), v.ownership().Epoch, v.ownership().Generation
			closeEngine(t, e)
		}
		former.run(t, func(v *Volume, _ *eventTrail) { put(t, v, 0, 3*4096, 3); succeed(t, v.e.Drain(t.Context())) })

		// The restored volume's owner may also have uploaded after the rollback.
		mixed := combine(t, newWorld(), newWorld(), former)
		key := volumelog.LogKey(former.config("a", 1).ID, volumelog.Position{Epoch: epoch})
		body, err := restored.bucket.Get(t.Context(), key, 1<<20)
		succeed(t, errors.Join(err, mixed.bucket.PutIfAbsent(t.Context(), key, body)))

		for bucket, intact := range map[*world]bool{restored: true, former: false, mixed: false} {
			combine(t, restored, newWorld(), bucket).run(t, func(v *Volume, _ *eventTrail) {
				if (v.serving() == nil) != intact {
					t.Errorf("intact bucket: %t; a single node that has lost its map: %v", intact, v.serving())
				}
			})

			var counted *faulty.Bucket
			replica := func() (*Volume, *alone) {
				w, a := combine(t, newWorld(), newWorld(), bucket), &alone{}
				e := open(w)
				t.Cleanup(func() { _ = e.Close(context.Background()) })
				cfg := w.config("a", 1)
				counted = faulty.Wrap(cfg.Bucket)
				cfg.Bucket = counted
				return a.open(t, e, cfg), a
			}
			var loaded atomic.Bool
			_, a := replica()
			a.r.SetFirstEpoch(epoch)
			a.r.Load(LSN(at.LSN), func(LSN, uint64) { loaded.Store(true) })
			if time.Sleep(time.Minute); loaded.Load() != intact {
				t.Errorf("intact bucket: %t; a new replica has loaded: %t", intact, loaded.Load())
			}
			before := counted.Calls(objectstore.OpList)
			if time.Sleep(10 * time.Minute); counted.Calls(objectstore.OpList)-before > 200 {
				t.Errorf("intact bucket: %t; %d listings in ten minutes", intact, counted.Calls(objectstore.OpList)-before)
			}

			v, a := replica()
			v.ownedBy(uuid.Nil, 0, generation)
			succeed(t, a.r.Stand(Standing{Incarnation: [16]byte{1}, Base: LSN(at.LSN), End: LSN(at.LSN)}, 1))
			synctest.Wait()
			a.r.Serve(epoch+1, LSN(at.LSN))
			if time.Sleep(time.Minute); (v.serving() == nil) != intact {
				t.Errorf("intact bucket: %t; an owner that has lost its map: %v", intact, v.serving())
			}
		}
	})
}
