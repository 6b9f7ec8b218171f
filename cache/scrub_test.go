package cache

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// openScrubbed opens an engine that scrubs every minute, and reads all data in three passes.
func (w *world) openScrubbed(t *testing.T, change func(*Options)) *Engine {
	o := w.options(t)
	o.FormatLevel, o.Collection.Manual = formatLevel4, true
	o.Scrub = ScrubOptions{Interval: time.Minute, ReadPeriod: 3 * time.Minute}
	if change != nil {
		change(&o)
	}
	e, err := Open(t.Context(), o)
	succeed(t, err)
	return e
}

func TestScrubFindsDamage(t *testing.T) {
	for how, passes := range map[string]time.Duration{"missing": 1, "corrupt": 3, "short": 3} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := threeObjects(t)
				e := w.openScrubbed(t, nil)
				defer closeEngine(t, e)
				v, err := e.Volume(t.Context(), w.config("a", 1))
				succeed(t, err)
				time.Sleep(3 * time.Minute)
				wantNoDamage(t, v)
				w.breakObject(t, w.dataKey(2), how)
				time.Sleep(passes*time.Minute + time.Second)
				wantDamage(t, v, w.dataKey(2))
				wantUnreadable(t, v, 1) // nothing was cached, and no zeros were made up
			})
		})
	}
}

func TestScrubRepairsFromMemory(t *testing.T) {
	for _, lost := range []string{"log/0000000000000001/0000000000000002", "keys/0000000000000001"} {
		synctest.Test(t, func(t *testing.T) {
			w, ring := newWorld(), volumelog.NewKeyRing(volumelog.MasterKey{1})
			e := w.openScrubbed(t, func(o *Options) { o.MasterKeys = ring })
			defer closeEngine(t, e)
			config := w.config("a", 1)
			config.Encrypt = true
			v := create(t, e, config)
			for i := range byte(3) {
				putObject(t, v, int64(i), i+1)
			}
			wantBytes(t, v, 4096, 4096, 2) // brings its frame into memory
			w.breakObject(t, "volumes/"+config.ID.String()+"/"+lost, "missing")
			time.Sleep(time.Minute + time.Second)
			wantNoDamage(t, v)
			found, err := volumelog.ListWith(t.Context(), w.bucket, true, ring)
			if err != nil || found[0].Err != nil || len(found[0].Damaged) > 0 || !found[0].Authenticated || v.Scrubbed().IsZero() {
				t.Errorf("without %s: %+v, %v", lost, found, err)
			}
		})
	}
}

func TestScrubChecksSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports atomic.Int64
		w := newWorld()
		e := w.openScrubbed(t, func(o *Options) {
			o.Scrub.ReadPeriod = 0
			o.Events = func(e Event) {
				if e.Type == "snapshot_damaged" {
					reports.Add(1)
				}
			}
		})
		defer closeEngine(t, e)
		v := create(t, e, w.config("a", 1))
		putObject(t, v, 0, 1)
		_, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		putObject(t, v, 0, 2)
		time.Sleep(time.Minute)
		w.breakObject(t, w.dataKey(1), "missing")
		time.Sleep(time.Minute)
		if n := reports.Load(); n != 1 {
			t.Errorf("%d reports in two passes, want one from the second", n)
		}
		wantNoDamage(t, v)
	})
}

func TestSnapshotDamageOutlivesItsOwner(t *testing.T) {
	for _, ending := range []string{"repair", "deletion"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			verify := func(v *Volume) {
				_, err := v.Verify(t.Context())
				succeed(t, err)
			}
			restart := func(f func(*Volume)) {
				e := w.openScrubbed(t, nil)
				defer closeEngine(t, e)
				v, err := e.Volume(t.Context(), w.config("a", 1))
				succeed(t, err)
				time.Sleep(time.Second)
				f(v)
			}
			want := func(damaged int, when string) func(*Volume) {
				return func(v *Volume) {
					if got := v.SnapshotSummary().Damaged; got != damaged {
						t.Errorf("%d damaged snapshots after %s", got, when)
					}
				}
			}
			e := w.openScrubbed(t, nil)
			v := create(t, e, w.config("a", 1))
			putObject(t, v, 0, 1)
			_, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
			succeed(t, err)
			putObject(t, v, 0, 2)
			repair := w.breakObject(t, w.dataKey(1), "corrupt")
			verify(v)
			closeEngine(t, e)

			combine(t, w, w, w).restoreElsewhere(t, want(1, "a restore"))
			restart(func(v *Volume) {
				want(1, "a restart")(v)
				if ending == "repair" {
					repair()
				} else {
					succeed(t, v.DeleteSnapshot(t.Context(), "s"))
					succeed(t, v.e.Drain(t.Context()))
				}
				verify(v)
			})
			restart(want(0, "the "+ending))
			if d, err := volumelog.ReadDamage(t.Context(), w.bucket, v.id); err != nil || !d.Past.Empty() {
				t.Errorf("recorded after the %s: %+v, %v", ending, d, err)
			}
		})
	}
}

func TestScrubReplacesACheckpointThatNeedsALostObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := w.openScrubbed(t, func(o *Options) { o.CheckpointObjects = 1000 })
		defer closeEngine(t, e)
		v := create(t, e, w.config("a", 1))
		putObject(t, v, 0, 1)
		succeed(t, v.home.Uploads.Do(t.Context(), v.home.WriteCheckpoint))
		putObject(t, v, 0, 2)
		w.breakObject(t, w.dataKey(1), "missing")
		restorable := func() error {
			return volumelog.CheckCopy(t.Context(), w.bucket, v.id, v.Uploaded(), volumelog.DepthHeaders)
		}
		if restorable() == nil {
			t.Fatal("a restore does not need the object")
		}
		time.Sleep(time.Minute + time.Second)
		wantNoDamage(t, v)
		succeed(t, restorable())
	})
}

// watchedObject counts the reads of one object, and can fail them as archived.
type watchedObject struct {
	objectstore.Bucket
	key      string
	reads    atomic.Int64
	archived atomic.Bool
}

func (b *watchedObject) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if key == b.key {
		if b.reads.Add(1); b.archived.Load() {
			return nil, objectstore.ErrArchived
		}
	}
	return b.Bucket.Get(ctx, key, limit)
}

func TestClonesShareTheScrubOfAPurgedParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		e := w.openScrubbed(t, func(o *Options) { o.JournalBytes = 4 << 20 })
		defer closeEngine(t, e)
		config := w.config("a", 1)
		shared := &watchedObject{Bucket: config.Bucket, key: w.dataKey(1)}
		config.Bucket = shared
		parent := create(t, e, config)
		putObject(t, parent, 0, 1)
		_, err := parent.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		var clones []*Volume
		for id := byte(2); id < 5; id++ {
			v, err := parent.Clone(t.Context(), "s", VolumeConfig{ID: w.config("", id).ID, Name: string('a' + id)})
			succeed(t, err)
			clones = append(clones, v)
		}
		succeed(t, e.Forget(t.Context(), config.ID, shared, true))
		shared.reads.Store(0)
		time.Sleep(3 * time.Minute)
		if n := shared.reads.Load(); n != 1 {
			t.Errorf("the shared object was read %d times in one period", n)
		}

		shared.archived.Store(true)
		time.Sleep(6 * time.Minute)
		if age := time.Since(clones[0].Scrubbed()); age > time.Minute {
			t.Errorf("an archived object has stopped the scrub for %v", age)
		}
		shared.archived.Store(false)

		w.breakObject(t, shared.key, "corrupt")
		time.Sleep(4 * time.Minute)
		for _, v := range clones {
			wantDamage(t, v, shared.key)
		}
	})
}
