package campaign

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// allowBacklog leaves the level object, at which writes would wait for the bucket. That includes the
// flush level, which applies to an initiator that has not read the caching mode page.
func (s *site) allowBacklog() {
	level := "local"
	if s.clustered() {
		level = "quorum"
	}
	s.setPolicy(api.ChangeVolume{Ack: &level, Flush: &level})
}

// fullStore fills the store, a part of it with the neighbour's garbage, and takes a way out.
func (s *site) fullStore() bool {
	if !s.sound() {
		return false
	}
	s.allowBacklog()
	neighbour, way := s.neighbour(), pick(s.sequence, "collect", "collect", "delete a snapshot", "purge", "bucket purge", "enlarge")
	s.must(s.flood(neighbour, slots))
	if way == "delete a snapshot" {
		s.run("snapshot a side volume", func(ctx context.Context) error {
			_, err := s.admin().CreateSnapshot(ctx, neighbour.name, api.CreateSnapshot{Name: "old"})
			return err
		})
	} else {
		s.must(s.flood(neighbour, slots))
	}
	s.must(s.flood(neighbour, slots))
	s.must(s.upload(neighbour.name))
	if way == "bucket purge" {
		s.deleteSide(neighbour)
	}
	s.barrier()

	s.note("full store: " + way)
	s.leaveFree(s.bucket.dir, 0)
	s.write(2)
	s.eventually(func() error {
		_, err := s.admin().WaitVolume(s.Context(), volumeName, api.WaitVolume{Level: "object", TimeoutSeconds: 0.05})
		if err == nil {
			s.Fatalf("site %s confirms an upload to a full store", s.name)
		}
		v, err := s.admin().Volume(s.Context(), volumeName)
		if v.BucketFullSince == nil {
			return fmt.Errorf("site %s does not say that the store is full: %+v, %v", s.name, v, err)
		}
		return nil
	})
	if !s.clustered() && s.rng.IntN(3) == 0 {
		s.killAndRestart()
	}
	switch way {
	case "delete a snapshot":
		s.run("delete a side volume's snapshot", func(ctx context.Context) error { return s.admin().DeleteSnapshot(ctx, neighbour.name, "old") })
		fallthrough
	case "collect":
		s.run("collect a side volume", s.collectCommand(neighbour.name))
	case "purge":
		s.purgeSide(neighbour)
	case "bucket purge":
		s.must(s.bucket.purge(s.Context(), neighbour.uuid, false))
		neighbour.forget()
	case "enlarge":
		s.leaveFree(s.bucket.dir, diskSize)
	}
	s.barrier()
	s.leaveFree(s.bucket.dir, diskSize)
	return true
}

// fullDisk leaves a data disk less than the gateway's reserve. Uploads must go on, and a snapshot
// must be uploaded or refused. Writes may block, until there is space again.
func (s *site) fullDisk() bool {
	if !s.sound() {
		return false
	}
	neighbour, n, free := s.neighbour(), pick(s.sequence, s.nodes...), pick[int64](s.sequence, 0, 450<<20)
	// A member that cannot write its Raft log leaves its volumes to the others until it is restarted.
	leaves := s.clustered() && free == 0
	if leaves {
		s.allowBacklog()
		n = s.nodes[0] // hosts here have one path, through the last node
	}
	s.note(fmt.Sprintf("full data disk: %d MiB free", free>>20), n.Name)
	s.leaveFree(n.DataDir, free)
	s.write(1)
	s.trySnapshot()
	s.write(1)
	s.barrier()
	s.floodUntilBlocked(neighbour, func() { s.leaveFree(n.DataDir, diskSize) })
	if leaves {
		_ = n.stop() // it may report the failed write
		s.start()
	}
	return true
}

// fullJournal takes the bucket away until the journal is full. Writes must resume when it is back.
func (s *site) fullJournal() bool {
	if !s.sound() {
		return false
	}
	s.allowBacklog()
	neighbour, away := s.neighbour(), s.bucket.dir+".away"
	s.hadOutage = true
	s.must(os.Rename(s.bucket.dir, away))
	s.write(2)
	s.floodUntilBlocked(neighbour, func() { s.must(os.Rename(away, s.bucket.dir)) })
	s.barrier()
	return true
}

// floodUntilBlocked writes more than the journal holds, and calls relieve once the writes stop.
// Sometimes the gateway is killed first. A pause that only looks like a stop makes the test milder.
func (s *site) floodUntilBlocked(v *side, relieve func()) {
	end, done := v.chunks+moreThanJournal, make(chan error, 1)
	go func() { done <- s.flood(v, moreThanJournal) }()
	for seen := int64(-1); seen != atomic.LoadInt64(&v.chunks); time.Sleep(300 * time.Millisecond) {
		seen = atomic.LoadInt64(&v.chunks)
	}
	if left := end - atomic.LoadInt64(&v.chunks); left > 0 && left < moreThanJournal/2 {
		s.note("outcome: a full journal blocks writes")
	}
	if s.clustered() || s.ack == "memory" || s.rng.IntN(3) > 0 {
		relieve()
		s.must(<-done)
	} else {
		s.note("kill -9 with a full journal")
		s.must(s.admin().kill())
		<-done
		relieve()
		s.start()
		s.must(s.flood(v, end-v.chunks))
	}
	s.must(s.upload(v.name))
}
