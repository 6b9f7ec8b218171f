package cache

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Both histories have epoch 2 and LSN 2. The first may have left only its open object in the bucket.
func TestReusedEpochIsToldApartByItsWriter(t *testing.T) {
	for _, uploaded := range []bool{true, false} {
		t.Run(fmt.Sprint("uploaded=", uploaded), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				bucket, cfg := faulty.Wrap(w.bucket), w.config("a", 1)
				cfg.Bucket = bucket
				open := func(w *world) *Engine {
					opt := w.options(t)
					opt.Node = uuid.UUID{7} // an open object of testNode passes for a copy's substitute
					e, err := Open(t.Context(), opt)
					succeed(t, err)
					return e
				}
				e := open(w)
				put(t, create(t, e, cfg), 0, 4096, 1)
				succeed(t, e.Drain(t.Context()))
				old := &world{disk: w.disk.CrashClone(nil, vfs.CrashOptions{Survive: vfs.SurviveAll}), store: w.store.CrashClone(), bucket: w.bucket}
				restart := func(w *world) *Volume {
					closeEngine(t, e)
					e = open(w)
					v, err := e.Volume(t.Context(), cfg)
					succeed(t, err)
					v.AwaitBucket(t.Context())
					return v
				}
				defer func() { closeEngine(t, e) }()

				v := restart(w)
				if put(t, v, 0, 4096, 2); uploaded {
					succeed(t, v.Wait(t.Context(), Object))
				}
				bucket.Down(objectstore.ErrTransient)
				put(t, restart(old), 4096, 4096, 3)
				v = restart(old)
				bucket.Down(nil)
				time.Sleep(time.Minute)
				if err := v.Serving(); !errors.Is(err, ErrSetBack) {
					t.Fatalf("after the outage: %v", err)
				}
				if err := restart(old).Serving(); !errors.Is(err, ErrSetBack) {
					t.Fatalf("after a restart: %v", err)
				}
			})
		})
	}
}

func TestReplicaChecksWriters(t *testing.T) {
	w := newWorld()
	e := w.open(t)
	defer closeEngine(t, e)
	v, err := e.newVolume(w.config("a", 1))
	succeed(t, err)
	defer v.cancel()
	own, twin, other := volumelog.NewIdentity(testNode), volumelog.NewIdentity(testNode), volumelog.NewIdentity(uuid.New())
	const recovered = 6 + lineage.RecoveryEpochs
	epochs, lossy := []uint64{2, 4, 6, recovered}, beginning{Node: testNode, Lost: true}
	for i, b := range []beginning{{Node: testNode}, {Node: testNode, Nonce: own.Nonce}, lossy, lossy} {
		rec := journal.Record{Kind: journal.KindNote, Epoch: epochs[i], LSN: uint64(i + 5)}
		v.noted(&note{Begin: &b}, &rec)
		v.destage.Add([]destage.Record{{Record: rec}})
	}
	for _, c := range []struct {
		name    string
		epoch   uint64
		by      volumelog.Identity
		foreign bool
	}{
		{"an epoch before the journal", 1, other, false},
		{"the node of an older release's record", 2, twin, false},
		{"another node than in that record", 2, other, true},
		{"an epoch that the log skips", 3, own, true},
		{"the recorded writer", 4, own, false},
		{"another writer on its node", 4, twin, true},
		{"an epoch that a failover with lost writes skips", 5, other, true},
		{"an epoch that a recovered cluster has missed", 7, other, false},
		{"an epoch that the replica has not received yet", recovered + 1, other, false},
	} {
		if err := v.checkWriter(c.epoch, c.by); errors.Is(err, ErrSetBack) != c.foreign {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	v.fences = v.fences.upTo(5)
	succeed(t, v.checkWriter(4, twin)) // a record that was cut says nothing
}
