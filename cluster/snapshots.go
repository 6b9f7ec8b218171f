package cluster

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

type snapshot struct{ *meta.Snapshot }

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	text, err := s.Encode()
	if err == nil {
		_, err = sink.Write(text)
	}
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (snapshot) Release() {}

// SnapshotError returns why the last snapshot of the cluster's state could not be stored, or nil.
// Raft tries again by itself, and its log grows meanwhile.
func (m *Member) SnapshotError() error {
	if err := m.snapshotErr.Load(); err != nil && *err != nil {
		return fmt.Errorf("cannot store a snapshot of the cluster's state: %w", *err)
	}
	return nil
}

// watchedSnapshots keeps the outcome of each snapshot, which Raft only logs.
type watchedSnapshots struct {
	raft.SnapshotStore
	m *Member
}

func (s watchedSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	if err != nil {
		s.m.snapshotErr.Store(&err)
		return nil, err
	}
	return watchedSink{sink, s.m}, nil
}

type watchedSink struct {
	raft.SnapshotSink
	m *Member
}

func (s watchedSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	if err != nil {
		s.m.snapshotErr.Store(&err)
	}
	return n, err
}

func (s watchedSink) Close() error {
	err := s.SnapshotSink.Close()
	s.m.snapshotErr.Store(&err)
	return err
}
