package campaign

import (
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// newSnapshot returns an unused name for a snapshot of the current content, and its command.
func (s *site) newSnapshot() (string, command) {
	name := fmt.Sprint("s", len(s.snapshotContent))
	s.snapshotContent[name] = s.content
	if s.owns() {
		s.bucket.snapshots[name] = possible
	}
	return name, func(ctx context.Context) error {
		_, err := s.admin().CreateSnapshot(ctx, volumeName, api.CreateSnapshot{Name: name})
		return err
	}
}

func (s *site) takeSnapshot() bool {
	if !s.sound() {
		return false
	}
	name, create := s.newSnapshot()
	s.run("snapshot create", create)
	s.snapshots = append(s.snapshots, name)
	return true
}

// trySnapshot asks a gateway that lacks a key or space for a snapshot. It must take it or refuse.
func (s *site) trySnapshot() {
	name, create := s.newSnapshot()
	if err := s.ask(create); err != nil {
		s.note("outcome: snapshot refused", err)
		return
	}
	s.snapshots = append(s.snapshots, name)
}

func (s *site) deleteSnapshot() bool {
	if !s.sound() || len(s.snapshots) == 0 {
		return false
	}
	i := s.rng.IntN(len(s.snapshots))
	name := s.snapshots[i]
	s.bucket.snapshots[name] = possible
	s.run("snapshot delete", func(ctx context.Context) error { return s.admin().DeleteSnapshot(ctx, volumeName, name) })
	s.snapshots = slices.Delete(s.snapshots, i, i+1)
	return true
}

// someSnapshot returns one of the site's snapshots. An owner that has none takes one.
func (s *site) someSnapshot() (name string, ok bool) {
	if len(s.snapshots) == 0 && s.sound() && !s.killDue {
		s.takeSnapshot()
		s.write(2)
	}
	if !s.sound() || len(s.snapshots) == 0 {
		return "", false
	}
	return pick(s.sequence, s.snapshots...), true
}

func (s *site) rollBackToSnapshot() bool {
	name, ok := s.someSnapshot()
	if !ok {
		return false
	}
	s.unmapAt(0)
	s.run("roll back to a snapshot", func(ctx context.Context) error {
		_, err := s.admin().RollbackVolume(ctx, volumeName, api.RollbackVolume{Snapshot: name})
		return err
	})
	s.mapLUN()
	s.content = s.snapshotContent[name]
	return s.barrier()
}

// readSnapshots maps each snapshot and compares its content.
func (s *site) readSnapshots() {
	if !s.sound() {
		return
	}
	for _, name := range s.snapshots {
		s.run("read a snapshot", func(ctx context.Context) error {
			_, err := s.admin().WaitSnapshot(ctx, volumeName, name)
			return err
		})
		number := s.newLUN()
		s.mapAt(number, volumeName+"@"+name)
		var image []byte
		s.eventually(func() (err error) {
			image, err = s.readLUN(volumeName, number)
			return err
		})
		if err := s.judge(image, s.snapshotContent[name], oracle.KeepAcked); err != nil {
			s.Fatalf("snapshot %s at site %s has changed: %v", name, s.name, err)
		}
		s.unmapAt(number)
	}
}

// listSnapshots returns the names of the snapshots, oldest first.
func (s *site) listSnapshots() (names []string) {
	s.eventually(func() error {
		all, err := s.admin().Snapshots(s.Context(), volumeName)
		for _, snapshot := range all {
			if !snapshot.Deleted {
				names = append(names, snapshot.Name)
			}
		}
		return err
	})
	return names
}

// adoptSnapshots accepts the snapshots that a restore or an accident has left, provided that none
// of those in the bucket is lost.
func (s *site) adoptSnapshots() {
	s.snapshots = s.listSnapshots()
	for name, presence := range s.bucket.snapshots {
		if presence == certain && !slices.Contains(s.snapshots, name) {
			s.Fatalf("site %s has lost the uploaded snapshot %s: it lists %v", s.name, name, s.snapshots)
		}
	}
}

func (s *site) checkSnapshots() {
	if len(s.snapshotContent) == 0 {
		return
	}
	if listed := s.listSnapshots(); !slices.Equal(listed, s.snapshots) {
		s.Fatalf("site %s lists the snapshots %v, not %v", s.name, listed, s.snapshots)
	}
}
