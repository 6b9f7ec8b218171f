package modeltest

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// scenario runs fixed steps on an encrypted, replicated volume, without random faults.
func scenario(t *testing.T, steps func(*world, *volume)) { scenarioOf(t, 1, newestLevel, steps) }

// scenarioOf takes the arguments of newWorld.
func scenarioOf(t *testing.T, seed uint64, level int32, steps func(*world, *volume)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, level, map[string]int{})
		w.store.heal()
		w.create()
		steps(w, w.volumes[0])
		w.checkStatus()
		for _, v := range w.volumes {
			w.checkOwner(v)
			w.checkBucket(v)
		}
	})
}

// The drains release the record that began the epoch, which names the restored generation.
func TestReplicaKeepsGenerationWithoutItsMap(t *testing.T) {
	scenario(t, func(w *world, v *volume) {
		w.restore(v)
		for range 3 {
			w.write(v)
			w.must("drain", w.nodes[v.owner].Drain(w.ctx))
		}
		w.reboot(v.owner, "lost map")
	})
}

// Two copies of a bucket are restored and get the same two frames at the same position. Equal
// ciphertext would mean that a key and nonce were used twice.
func TestKeystreamNeverRepeats(t *testing.T) {
	scenarioOf(t, 5, 5, func(w *world, v *volume) { // from level 6, two restores rarely take the same epoch
		var epoch uint64
		const size = 2 * volumelog.FramePayload
		n, windows := w.nodes[1], map[[64]byte]bool{}
		copies := []*objectstore.Mem{objectstore.NewMem(), objectstore.NewMem()}
		synctest.Wait()
		for _, o := range w.list(v, "") {
			body, err := w.store.Mem.Get(w.ctx, o.Key, o.Size)
			w.must("copy", errors.Join(err, copies[0].PutIfAbsent(w.ctx, o.Key, body), copies[1].PutIfAbsent(w.ctx, o.Key, body)))
		}
		for _, bucket := range copies {
			restored, report, err := n.Restore(w.ctx, cache.VolumeConfig{ID: v.config.ID, Policy: cache.DefaultPolicy, Bucket: bucket})
			w.must("restore", err)
			if epoch != 0 && epoch != report.Epoch {
				w.fatalf("the restores took the epochs %d and %d", epoch, report.Epoch)
			}
			epoch = report.Epoch
			defer restored.HoldCollection()()
			restored.SetCompression(false)
			l, err := restored.Reserve(w.ctx, 0, size)
			w.must("write", err)
			scatter(l.Buffers(), bytes.Repeat([]byte{1}, size))
			w.must("write", errors.Join(l.Commit(w.ctx, true), restored.Wait(w.ctx, cache.Object)))
			body, err := bucket.Get(w.ctx, volumelog.LogKey(v.config.ID, volumelog.Position{Epoch: report.Epoch, Seq: 1}), 2*size)
			w.must("read", err)
			for frames := body[len(body)-size:]; len(frames) >= 64; frames = frames[4:] {
				if windows[[64]byte(frames)] {
					w.fatalf("O7: ciphertext repeats")
				}
				windows[[64]byte(frames)] = true
			}
			w.must("forget", n.Forget(w.ctx, v.config.ID, nil, false))
		}
	})
}

// A rollback that stalls before its record must not erase what another owner has written since.
func TestRollbackEndsWithItsOwnershipTerm(t *testing.T) {
	scenario(t, func(w *world, v *volume) {
		name, c, done := w.anySnapshot(v), v.served(), make(chan error, 1)
		w.upload(v)
		defer c.HoldCollection()()
		w.nodes[v.owner].link.stallAfter(0, "/snapshot/", 5*time.Second)
		go func() { done <- c.Rollback(w.ctx, name) }()
		w.failover(v)
		w.write(v)
		w.failover(v)
		if err := <-done; !errors.Is(err, cache.ErrStandby) {
			w.fatalf("the rollback returned %v, want ErrStandby", err)
		}
	})
}

// At format 2 nothing is collected, but the checkpoints are still ahead of a new owner's map.
func TestVerifyWaitsForTheNewOwnersMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2, 2, map[string]int{}) // replicated, format 2
		w.store.heal()
		w.create()
		v := w.volumes[0]
		w.replica(v).load()
		for range 3 * w.options.CheckpointObjects {
			w.write(v)
			w.upload(v)
		}
		resume, err := v.copies[1].PauseUploads()
		w.must("pause", err)
		time.AfterFunc(time.Second, resume)
		w.serve(v, 1)
		w.verify(v)
		time.Sleep(time.Second / 2)
		w.checkStatus()
		w.nodes[1].tasks.Wait()
		w.checkStatus()
	})
}

// A replica receives two writes late, takes over, and uploads the first. The former owner uploads the
// second, which it has dated long before. No clock has gone back.
func TestLateReplicaCausesNoClockStep(t *testing.T) {
	scenario(t, func(w *world, v *volume) {
		w.keepHistory(v, time.Hour)
		w.upload(v)
		w.nodes[0].link.stallAfter(0, "PUT", 20*time.Second)
		w.write(v)
		w.snapshot(v) // ends an object
		w.write(v)
		time.Sleep(10 * time.Second)
		w.replica(v)
		w.nodes[1].link.stallAfter(0, "/snapshot/", time.Minute)
		w.serve(v, 1)
		time.Sleep(11 * time.Second)
		w.serve(v, 0)
		w.write(v)
		w.upload(v)
		w.noteMoments()
		w.write(v)
		w.upload(v)
		if _, found := w.findPast(v.served().Volume, v.moments[0], nil); !found {
			w.fatalf("the history lacks the state")
		}
	})
}

// A replica follows a rollback of one block, and then takes over.
func TestReplicaKeepsItsCacheThroughARollback(t *testing.T) {
	scenario(t, func(w *world, v *volume) {
		w.options.ReadCacheBytes = 4 << 20
		for node := range w.nodes {
			w.reboot(node, "clean restart")
		}
		for range 24 {
			w.write(v)
		}
		w.snapshot(v)
		name, replica := v.names()[0], 1-v.owner
		w.writeSpan(v, 1)
		w.upload(v)
		w.failover(v)
		time.Sleep(time.Second) // a new owner that loads a checkpoint empties its cache
		w.checkOwner(v)         // both nodes have everything now
		w.failover(v)
		cached, before := v.copies[replica].CacheStatus().ResidentBytes, v.served().LastLSN()
		w.must("rollback", v.served().Rollback(w.ctx, name))
		v.image = v.snapshots[name]
		v.changed(before)
		w.nodes[v.owner].link.stallAfter(0, "", 5*time.Second) // the replica reads the log before the next checkpoint
		w.serve(v, replica)
		time.Sleep(time.Minute)
		if kept := v.served().CacheStatus().ResidentBytes; cached < 16<<10 || kept < cached-8<<10 {
			w.fatalf("the replica kept %d of %d cached bytes", kept, cached)
		}
		w.checkOwner(v)
		w.write(v)
	})
}
