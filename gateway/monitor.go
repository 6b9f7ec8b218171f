package gateway

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/health"
)

func (n *Node) openLedger() {
	var err error
	if n.ledger, err = health.OpenLedger(n.cfg.DataDir); err != nil {
		n.events.Emit("error", "health_records_lost", uuid.Nil, err.Error()+`: look for unacknowledged writes_lost in "isergate events"`)
	}
}

// saveLedger only logs a failure: a full disk must not fail a start or a stop.
func (n *Node) saveLedger(ctx context.Context) {
	if n.ledger == nil {
		return
	}
	if err := n.ledger.Save(ctx); err != nil {
		n.log.Error("cannot save the health records", "err", err)
	}
}

func (n *Node) newMonitor() {
	o := health.Options{
		Ledger: n.ledger, Node: n.catalog.State().Node, Name: n.cfg.NodeName(), Version: n.version,
		Webhook: func() config.Webhook { return n.current().Webhook }, Settings: n.describeSite, Events: n.events, Logger: n.log,
	}
	if n.member != nil {
		n.ledger.Share(n.member)
		o.Members = n.member.Members
		o.Witness = func(id uuid.UUID) bool {
			s := n.member.Raft.State()
			return s.Level >= meta.LevelFormat7 && s.IsWitness(id) // older releases must choose the same coordinator
		}
	}
	n.monitor = health.New(o)
}

// assess says what a volume survives now, and names its nodes.
func (n *Node) assess(v *api.Volume) {
	spare := 0
	if n.member != nil && v.Owner != "" {
		spare, v.OwnerName = n.member.SpareVoters(), n.monitor.Name(v.Owner)
		v.Contract += health.FailoverCaveat(v)
	}
	if v.PreferredOwner != "" {
		v.PreferredOwnerName = n.monitor.Name(v.PreferredOwner)
	}
	if v.LostWrites != nil {
		v.LostWrites.Reason = n.monitor.NameNodes(v.LostWrites.Reason)
	}
	v.Survives = health.Survival(v, spare, n.buckets.Local(v.Bucket))
}

// volumeNames leaves out the trash, which has no metrics.
func (n *Node) volumeNames() map[uuid.UUID]string {
	names := map[uuid.UUID]string{}
	for _, v := range n.volumes.Load().All() {
		if entry := v.Entry(); !entry.Trashed() {
			names[v.ID] = entry.Name
		}
	}
	return names
}
