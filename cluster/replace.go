package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// A replacement is an ordinary drain and removal. The update that admits the new node drains the old
// one, and records the new node's ID in the setting replacedPrefix + OLD-ID. The new node then removes
// the old one once it holds nothing. Undraining the old node cancels the replacement.
const replacedPrefix = "replaced/"

// findReplaced returns the node that a name, an address or the start of an ID stands for, once its
// lease has ended. It returns nil if there is nothing to replace.
func (m *Member) findReplaced(ctx context.Context, name string, applicant uuid.UUID) (*meta.Node, error) {
	s := m.State()
	if name == "" || s.Node(applicant) != nil { // an earlier request has begun the replacement
		return nil, nil
	} else if s.Level < meta.LevelFormat6 {
		return nil, refuseJoin(`a replacement needs format level %d: join without it, then drain and remove the old node`, meta.LevelFormat6)
	}
	var found []*meta.Node
	for _, n := range s.Nodes {
		if n.State == meta.Gone && n.ID.String() == name {
			return nil, nil
		}
		if n.State != meta.Gone && m.isCalled(n, name) {
			found = append(found, n)
		}
	}
	if len(found) == 0 {
		return nil, refuseJoin(`there is no node %.80q to replace: see "isergate cluster list"`, name)
	}
	// Interrupted attempts have the old node's name. It and they are all being replaced by the latest.
	latest := func(n *meta.Node) uuid.UUID { return cmp.Or(replacementOf(s, n.ID), n.ID) }
	old, vacant := found[0], []uuid.UUID{latest(found[0])}
	for _, n := range found {
		if latest(n) != latest(old) {
			return nil, refuseJoin(`%d nodes match %.80q: use the ID from "isergate cluster list"`, len(found), name)
		} else if n.ID != latest(n) {
			old, vacant = n, append(vacant, n.ID)
		}
	}
	for _, node := range vacant {
		if err := m.awaitVacancy(ctx, node); errors.Is(err, meta.ErrRefused) {
			return nil, refuseJoin("node %s is running, so it is not replaced: check the name, or stop that node first", name)
		} else if err != nil {
			return nil, err
		}
	}
	return old, nil
}

// isCalled also accepts the name with which nodes of one name are told apart.
func (m *Member) isCalled(n *meta.Node, name string) bool {
	id := n.ID.String()
	if m.opt.NodeName != nil {
		if own := m.opt.NodeName(n.ID); strings.EqualFold(own, name) || strings.EqualFold(own+"-"+id[:8], name) {
			return true
		}
	}
	return n.Address == name || len(name) >= 4 && strings.HasPrefix(id, strings.ToLower(name))
}

// replacementOf returns the node that is replacing another, or zero.
func replacementOf(s *meta.State, node uuid.UUID) uuid.UUID {
	id, _ := uuid.Parse(s.Setting(replacedPrefix + node.String()))
	return id
}

// beginReplacement records in a draft that a new node takes over from old, which may be nil. It also
// takes over from the remains of interrupted attempts: a node that was to replace the same one, or
// that was admitted at the same address and never caught up.
func beginReplacement(s *meta.State, node, old *meta.Node) error {
	if s.Level < meta.LevelFormat6 {
		return nil
	}
	var earlier uuid.UUID
	if old != nil {
		earlier = replacementOf(s, old.ID)
	}
	for _, x := range slices.Clone(s.Nodes) {
		lease := s.Lease(x.ID)
		running := lease != nil && !lease.Expired
		named := old != nil && (x.ID == old.ID || x.ID == earlier)
		abandoned := x.State == meta.Joining && x.Address == node.Address && !running
		switch {
		case x.ID == node.ID || x.State == meta.Gone || !named && !abandoned:
		case running:
			return refuseJoin("the node to replace, or its replacement, is running at %s", x.Address)
		default:
			drained := *x
			drained.State = meta.Draining
			meta.Put(&s.Nodes, &drained)
			for _, inherited := range append(replacedBy(s, x.ID), x) {
				meta.Put(&s.Settings, &meta.Setting{Name: replacedPrefix + inherited.ID.String(), Value: node.ID.String()})
			}
		}
	}
	return nil
}

// replacedBy returns the nodes that a node has yet to remove.
func replacedBy(s *meta.State, node uuid.UUID) (old []*meta.Node) {
	for _, x := range s.Nodes {
		if replacementOf(s, x.ID) == node {
			old = append(old, x)
		}
	}
	return old
}

// finishReplacements removes the nodes that this one replaces. It returns when none is left.
func (m *Member) finishReplacements() {
	// Until this node has published its name, a repeated replacement can find only the old node by
	// that name. The wait is limited because a node may have none.
	const nameWait = time.Minute
	for start := time.Now(); ; {
		select {
		case <-m.life.Done():
			return
		case <-time.After(m.opt.Heartbeat / 2):
		}
		v := m.view()
		if v == nil || v.Node(m.node) == nil {
			continue
		}
		old := replacedBy(v.State, m.node)
		if len(old) == 0 {
			return
		}
		if m.opt.NodeName != nil && m.opt.NodeName(m.node) == "" && time.Since(start) < nameWait {
			continue
		}
		for _, x := range old {
			if x.State != meta.Draining || v.drainPending(x.ID) == "" {
				m.removeReplaced(x.ID)
			}
		}
	}
}

func (m *Member) removeReplaced(node uuid.UUID) {
	ctx, cancel := context.WithTimeout(m.life, 10*m.opt.Heartbeat)
	defer cancel()
	_ = m.Update(ctx, func(s *meta.State) error { // the caller retries
		meta.Delete(&s.Settings, replacedPrefix+node.String())
		if s.Node(node).State != meta.Draining {
			return nil
		}
		return nodeChange(node, func(n *meta.Node) { n.State = meta.Gone })(s)
	})
}
