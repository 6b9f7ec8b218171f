package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// answer is what the leader says to a request.
type answer struct {
	Index     uint64 `json:"index,omitempty"` // the asker's state has to get there
	Refusal   string `json:"refusal,omitempty"`
	Conflict  bool   `json:"conflict,omitempty"`
	Forgotten bool   `json:"forgotten,omitempty"`
	Later     string `json:"later,omitempty"`  // nothing was done: ask again, perhaps another node
	Unsure    string `json:"unsure,omitempty"` // it may have been done: ask again

	Clock time.Time `json:"clock,omitzero"` // the leader's, after a command; see rounds
}

func (a *answer) err() error {
	switch {
	case a.Forgotten:
		return meta.ErrForgotten
	case a.Refusal != "":
		return meta.Refusal(a.Refusal, a.Conflict)
	}
	return nil
}

// leader returns the leader, if one is known.
func (m *Member) leader() (uuid.UUID, bool) {
	e := m.engine.Load()
	if e == nil {
		return uuid.Nil, false
	}
	address, _ := e.raft.LeaderWithID()
	id, err := uuid.Parse(string(address))
	return id, err == nil
}

// ask gets an answer from the leader, which may change, be lost and be found again meanwhile. It asks until there is one or the context ends (ErrUnavailable). Unsure
// says that what was asked for may have been done before the answer, or without one.
func (m *Member) ask(ctx context.Context, path string, body []byte, here func(context.Context, []byte) answer) (got *answer, unsure bool, err error) {
	why := "leader unknown"
	for {
		if n := m.State().Node(m.node); n != nil && n.State == meta.Gone {
			return nil, unsure, ErrNoMember
		}
		if id, ok := m.leader(); ok {
			var a answer
			attempt, cancel := m.WithCommitTimeout(ctx, 4*m.opt.Heartbeat) // a leader that is gone says nothing
			if id == m.node {
				a = here(attempt, body)
			} else {
				go m.whileLeader(attempt, id, cancel)
				a = m.call(attempt, id, path, body)
			}
			cancel()
			switch {
			case a.Later != "":
				why = a.Later
			case a.Unsure != "":
				why, unsure = a.Unsure, true
			default:
				return &a, unsure, nil
			}
		}
		select {
		case <-time.After(m.opt.Heartbeat / 8):
			continue
		case <-ctx.Done():
		case <-m.life.Done():
		}
		return nil, unsure, fmt.Errorf("%w: %s", ErrUnavailable, why)
	}
}

// whileLeader calls cancel when another node is known to lead: a leader that was cut off may never answer, and a lease does not wait for that.
func (m *Member) whileLeader(attempt context.Context, leader uuid.UUID, cancel func()) {
	tick := time.NewTicker(m.opt.Heartbeat / 8)
	defer tick.Stop()
	for {
		select {
		case <-attempt.Done():
			return
		case <-tick.C:
		}
		if id, ok := m.leader(); ok && id != leader {
			cancel()
			return
		}
	}
}

// run has a command decided, once. It returns when this node's own state holds the outcome.
func (m *Member) run(ctx context.Context, c *meta.Command) error {
	c.ID, c.By, c.After = uuid.New(), m.node, m.State().Index
	text, err := c.Encode()
	if err != nil {
		return err
	}
	a, unsure, err := m.ask(ctx, "/command", text, func(ctx context.Context, text []byte) answer { return m.decide(ctx, c, text) })
	if err == nil {
		m.rounds.follow(a.Clock)
		if _, err = m.Watch(ctx, a.Index-1); err == nil && !(a.Forgotten && unsure) {
			return a.err()
		}
		unsure, err = true, errors.Join(err, a.err())
	}
	if unsure {
		return fmt.Errorf("%w: %v", ErrUncertain, err)
	}
	return err
}

// decide puts a command into the log, if this node is the leader. text is its encoding.
func (m *Member) decide(ctx context.Context, c *meta.Command, text []byte) answer {
	e := m.engine.Load()
	switch {
	case e == nil:
		return answer{Later: "Raft is not running"}
	case e.raft.State() != raft.Leader:
		return answer{Later: raft.ErrNotLeader.Error()}
	case e.yielding.Load():
		return answer{Later: raft.ErrLeadershipTransferInProgress.Error()}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.ctx, cancel)() // Raft forgets its queue when it ends
	submit := e.submit
	if c.Renew != nil {
		submit = e.submitRenewal
	}
	var f raft.ApplyFuture
	err := await(ctx, func() raft.Future { f = submit(text); return f })
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return answer{Later: err.Error()}
	case err != nil:
		return answer{Unsure: err.Error()}
	}
	out, ok := f.Response().(meta.Outcome)
	if !ok {
		return answer{Unsure: "the log is not applied here"}
	}
	a := answer{Index: out.Index, Clock: time.Now(), Forgotten: errors.Is(out.Err, meta.ErrForgotten), Conflict: errors.Is(out.Err, meta.ErrConflict)}
	if out.Err != nil {
		a.Refusal = out.Err.Error()
	}
	return a
}

// submit queues a command for Raft's next append.
func (e *engine) submit(text []byte) raft.ApplyFuture {
	return e.raft.Apply(text, e.m.commitPace().Write(e.m.opt.Heartbeat))
}

// Current returns a state that holds everything that had been answered, by any member, before it was called.
func (m *Member) Current(ctx context.Context) (*meta.State, error) {
	a, _, err := m.ask(ctx, "/index", nil, m.readIndex)
	if err != nil {
		return nil, err
	}
	s, err := m.Watch(ctx, a.Index-1)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return s, nil
}

// readIndex returns an index that no committed entry is behind, if this node is the leader. The order matters: a leader knows what is committed once a command of its own
// term is, and that it is the leader only for the time before the others confirm it.
func (m *Member) readIndex(ctx context.Context, _ []byte) answer {
	e := m.engine.Load()
	if e == nil {
		return answer{Later: "Raft is not running"}
	}
	term := e.raft.CurrentTerm()
	if m.State().Term != term {
		return answer{Later: "the leader is new"}
	}
	index := e.raft.CommitIndex()
	if err := e.confirmLeader(ctx, term); err != nil {
		return answer{Later: err.Error()}
	}
	return answer{Index: index}
}

// Update changes records of the state, all or none. Change gets a draft of the newest state, and alters its tables with meta.Put and meta.Delete; it may be called
// more than once, and its error is returned as it is. An error that is meta.ErrRefused names the rule that forbids the change.
func (m *Member) Update(ctx context.Context, change func(*meta.State) error) error {
	return m.updateWith(ctx, change, (*meta.State).Diff)
}

func (m *Member) updateWith(ctx context.Context, change func(*meta.State) error, diff func(s, next *meta.State) (*meta.Update, error)) error {
	s, err := m.Current(ctx)
	for err == nil {
		next := s.Draft()
		if err := change(next); err != nil {
			return err
		}
		u, err := diff(s, next)
		if u == nil || err != nil {
			return err
		}
		if err := m.run(ctx, &meta.Command{Update: u}); !errors.Is(err, meta.ErrConflict) && !errors.Is(err, meta.ErrForgotten) {
			return err
		}
		s = m.State() // it holds what was in the way
	}
	return err
}

// TakeOver makes nodes the owners of volumes, all or none, each in a new epoch. Volumes of others have to have lost their owner. Those of this node it may give away or take
// up anew at any time, but it does not serve them any more when it calls this. ErrConflict: a configuration has another version now.
func (m *Member) TakeOver(ctx context.Context, moves ...meta.Move) error {
	return m.run(ctx, &meta.Command{TakeOver: &meta.TakeOver{Moves: moves, Released: true}})
}

// HandOver asks owners to hand volumes over to other nodes, all or none: see Configuration.Wanted. It returns when that is recorded, not when it is done. The cluster's leader asks by itself where it is due.
func (m *Member) HandOver(ctx context.Context, moves ...meta.Move) error {
	return m.run(ctx, &meta.Command{HandOver: &meta.HandOver{Moves: moves}})
}

// Reconfigure changes the in-sync set of a volume that this node owns. With ErrUncertain the owner goes on as if both sets were in force, until it sees the version move.
func (m *Member) Reconfigure(ctx context.Context, r meta.Reconfigure) error {
	return m.run(ctx, &meta.Command{Reconfigure: &r})
}

// Propose has many calls of Reconfigure and TakeOver decided in one log entry, each by itself. Only
// the state shows which of them took effect. Below format level 4 it returns meta.ErrRefused.
func (m *Member) Propose(ctx context.Context, b meta.Batch) error {
	if m.State().Level < meta.LevelFormat4 { // the entry would stop older nodes
		return fmt.Errorf("%w: a batch needs format level %d", meta.ErrRefused, meta.LevelFormat4)
	}
	return m.run(ctx, &meta.Command{Batch: &b})
}
