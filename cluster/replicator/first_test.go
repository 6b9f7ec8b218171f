package replicator

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
)

// stands is a replica that knows who it said it is.
type stands struct {
	nowhere
	incarnation uuid.UUID
}

func (s *stands) Stand(n cache.Standing, _ uint64) error { s.incarnation = n.Incarnation; return nil }

// silent is a cluster that agrees on nothing.
type silent struct{ Cluster }

func (silent) TakeOver(context.Context, ...meta.Move) error        { return errors.New("no answer") }
func (silent) Reconfigure(context.Context, meta.Reconfigure) error { return errors.New("no answer") }

// The first node of a volume begins it with its journal's incarnation. If it has nothing and others are in the set too, it gave up what it had, and must not pass for who it was.
func TestFirstNode(t *testing.T) {
	self, other := uuid.UUID{1}, uuid.UUID{2}
	journal := uuid.UUID(new(nowhere).JournalIncarnation())
	begins := func(inSync ...meta.Member) uuid.UUID {
		r := &Replicator{self: self, cluster: silent{}, log: slog.New(slog.DiscardHandler), volumes: map[uuid.UUID]*Volume{}, ctx: t.Context()}
		r.opt.Protocol.AskAgain = time.Second
		s, id := new(stands), uuid.UUID{9}
		c := &meta.Configuration{Volume: id, Version: 1, Epoch: 1, Owner: self, Replicas: []uuid.UUID{self}, InSync: inSync}
		v := newVolume(r, id, s, cache.Held{})
		v.visit(&round{view: view{
			lease: cluster.Lease{From: time.Now(), Length: time.Hour},
			state: &meta.State{Index: 1, Configurations: []*meta.Configuration{c}, Volumes: []*meta.Volume{{ID: id, Placement: c.Replicas}}},
		}})
		r.done.Wait()
		return s.incarnation
	}
	if got := begins(meta.Member{Node: self, Incarnation: journal, Journal: journal}); got != journal {
		t.Errorf("a new volume begins with %v", got)
	}
	if got := begins(meta.Member{Node: self, Incarnation: journal, Journal: journal}, meta.Member{Node: other, Incarnation: uuid.UUID{7}, Journal: uuid.UUID{8}}); got == journal {
		t.Error("a node that has nothing counts as in sync")
	}
}
