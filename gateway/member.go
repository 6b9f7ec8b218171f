package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/cluster/replicator"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/forward"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// membership is a node's part in its cluster.
type membership struct {
	*cluster.Member
	replicator *replicator.Replicator
	calls      *link.Stream // admin calls to other nodes, and from them
	commands   *link.Stream // of initiators, likewise
	forwarder  *forward.Forwarder
	executor   *forward.Owner // of what other nodes forward
	entered    atomic.Bool    // what the cluster agrees on is in force here, and what this node has served alone is in it
}

// clusterDir is where a node keeps what it has of its cluster.
func (n *Node) clusterDir() string { return filepath.Join(n.cfg.DataDir, "cluster") }

func (n *Node) memberOptions() cluster.Options {
	c := n.cfg.Cluster
	o := cluster.Options{
		Dir: n.clusterDir(), Listen: c.Listen, Advertise: c.Advertise, Zone: c.Zone, Journal: n.engine.JournalIncarnation(), Stalled: n.engine.JournalStalled, Logger: n.log.WithGroup("cluster"),
	}
	for _, p := range n.cfg.Portals {
		if p.Redirect != "" {
			continue // it is no path of its own
		}
		o.Portals = append(o.Portals, meta.Portal{Address: p.Reachable(cmp.Or(c.Advertise, c.Listen)), Transport: p.Transport})
	}
	return o
}

// enterCluster makes the node a part of its cluster: from then on the catalogue is what the nodes agree on.
func (n *Node) enterCluster() error {
	if n.cfg.Cluster.Listen == "" {
		return errors.New("this node is a member of a cluster: start it with --cluster-listen ADDR:PORT, or cluster.listen in the configuration, so that the others reach it")
	}
	m := &membership{}
	var err error
	if m.Member, err = cluster.Open(n.memberOptions()); err != nil {
		return err
	}
	n.member = m
	data, err := m.Stream(replicator.Protocol)
	if err == nil {
		m.calls, err = m.Stream("admin")
	}
	if err == nil {
		m.commands, err = m.Stream(forward.Protocol)
	}
	if err != nil {
		return err
	}
	m.replicator = replicator.New(m.Member, data, replicator.Options{Logger: n.log.WithGroup("replication")})
	m.forwarder = forward.New(forward.Options{Dial: m.dialForCommands, Patience: n.cfg.Cache.CommandWait / 2, Logs: n.logOf, Logger: n.log.WithGroup("forwarding")})
	m.executor = forward.NewOwner(n.unitOf, n.log.WithGroup("forwarding"))
	m.executor.Logs = n.logOf
	n.background.Go(n.executeForwarded)
	n.own, n.catalog = n.catalog, agreed{catalog.NewAgreed(m.Member, n.log), n}
	return nil
}

// retire has others serve the volumes and lead the cluster, as far as they can.
func (m *membership) retire(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, retireTimeout)
	defer cancel()
	m.replicator.Retire(ctx)
	if m.Status().Leader == m.ID() && len(m.Nodes()) > 1 {
		_ = m.Transfer(ctx, uuid.Nil) // they elect one in any case
	}
}

// close ends the node's part in the cluster. Volumes stand by from then on, and the others go on without this node's replicas.
func (m *membership) close() error {
	var err error
	if m.forwarder != nil {
		m.forwarder.Close()
	}
	if m.replicator != nil {
		_ = m.replicator.Stop() // Close may have to wait for the journal's disk, and the others are to know before
		ctx, cancel := context.WithTimeout(context.Background(), resignTimeout)
		defer cancel()
		m.Resign(ctx)
		err = m.replicator.Close()
	}
	return errors.Join(err, m.Member.Close())
}

// bringAlong has the cluster serve what this node has served alone, once.
func (n *Node) bringAlong(ctx context.Context) error {
	own := n.own.State()
	if len(own.Volumes)+len(own.Targets) == 0 {
		return nil
	}
	epochs := map[uuid.UUID]uint64{}
	for _, v := range own.Volumes {
		epoch, err := n.engine.Epoch(v.ID)
		if err != nil {
			return err
		}
		epochs[v.ID] = epoch
	}
	for {
		err := n.catalog.(agreed).Import(own, epochs)
		if err == nil {
			break
		}
		n.log.Warn("the cluster does not serve this node's volumes yet", "err", err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
	_, err := n.own.Update(func(s *catalog.State) error {
		s.Volumes, s.Targets, s.Buckets, s.Reservations = nil, nil, nil, nil
		return nil
	})
	return err
}

// followCluster brings into force on this node what the cluster agrees on, for as long as ctx lasts.
func (n *Node) followCluster(ctx context.Context) {
	if err := n.bringAlong(ctx); err != nil {
		if ctx.Err() == nil {
			n.log.Error("what this node has served alone is not in the cluster", "err", err)
		}
		return
	}
	m, was := n.member, new(meta.State)
	for index := uint64(0); ; {
		s, err := m.Watch(ctx, index)
		if err != nil {
			return
		}
		index = s.Index
		if m.Lease().From.IsZero() {
			continue // the log may be going through old times, in which a volume was not here
		}
		if !m.entered.Load() {
			n.checkBucketURLs(ctx)
		}
		s = m.State()
		if !slices.Equal(s.Volumes, was.Volumes) || !slices.Equal(s.Configurations, was.Configurations) || !slices.Equal(s.Targets, was.Targets) || !slices.Equal(s.Reservations, was.Reservations) || !slices.Equal(s.Nodes, was.Nodes) ||
			slices.ContainsFunc(n.all(), func(v *volume) bool { return n.replaces(s, v) }) {
			n.settle(ctx, s)
		}
		m.entered.Store(true)
		was = s
	}
}

// watchSessions ends sessions that others can serve and this node cannot, nor tell their initiators so: all when the cluster goes on without it; and when it has no lease any more, those whose commands the journal's device
// holds. With commands that other nodes have forwarded it ends the connection, and they tell.
func (n *Node) watchSessions(ctx context.Context) {
	tick := time.NewTicker(sessionPoll)
	defer tick.Stop()
	ended := make(map[uint16]bool)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		stalled, expelled := n.engine.JournalStalled(), n.expelled()
		why := "the journal's device does not answer"
		switch {
		case expelled:
			why = "this node is in no cluster any more"
		case stalled < time.Second || n.member.Lease().Holds(time.Now()):
			clear(ended)
			continue
		}
		if cut := n.member.executor.Cut(); cut > 0 {
			n.log.Warn("other nodes do not wait any more for the commands that they have forwarded: "+why, "nodes", cut, "for", stalled.Round(time.Millisecond))
		}
		for _, s := range n.front.server.Sessions() {
			if (s.Running > 0 || expelled) && !ended[s.TSIH] {
				ended[s.TSIH] = true
				n.log.Warn("a session was ended, so that its initiator finds another node: "+why, "initiator", s.Initiator, "target", s.Target, "for", stalled.Round(time.Millisecond))
				n.background.Go(func() { _ = n.front.server.Kick(ctx, s.TSIH) })
			}
		}
	}
}

// settle brings a state of the cluster into force.
func (n *Node) settle(ctx context.Context, s *meta.State) {
	n.admin.Lock()
	defer n.admin.Unlock()
	if now := n.member.State(); now.Index > s.Index { // the caller may have waited
		s = now
	}
	n.routes.Apply() // before any volume is served in a new epoch
	state := n.catalog.State()
	for _, entry := range state.Volumes {
		v := n.volume(entry.ID)
		if v == nil {
			var err error
			if v, err = n.newVolume(entry); err != nil {
				n.log.Error("volume is not served", "volume", entry.Name, "err", err)
				continue
			}
			n.add(v)
		}
		n.settleVolume(ctx, s, &state, v, &entry)
		n.tellOwner(s, v)
	}
	if n.member.informed() == nil {
		n.forgetOthers(ctx, s)
	}
	for _, v := range n.all() {
		if state.VolumeByID(v.id) == nil {
			n.remove(v)
			n.stats.forget(v.name)
			n.background.Go(func() { n.dropReplica(ctx, v) })
		}
	}
	shut := n.front.shutOut(&state)
	n.front.refresh(state)
	n.front.listOthers(s, n.member.ID())
	for _, out := range shut {
		n.background.Go(func() {
			if err := n.front.drop(ctx, out.initiator, out.target); err != nil && ctx.Err() == nil {
				n.log.Error("sessions go on although their ACL entry was changed", "initiator", out.initiator, "target", out.target, "err", err)
			}
		})
	}
}

// gated is a replica that begins to serve in an epoch when this node has in force what the cluster had agreed on until then: persistent reservations above all.
type gated struct {
	*cache.Replica
	recovered func() bool // the cluster has lost a majority of its nodes since the volume was served, and may have lost writes with them

	mu      sync.Mutex // guards what follows, and the order of calls
	settled uint64     // the epoch of the newest configuration in force
	epoch   uint64     // to serve in when that is in force; 0: none
	fence   cache.LSN
}

// Fence implements replicator.Replica.
func (g *gated) Fence(epoch uint64, lsn cache.LSN, mark uint64, whole bool) error {
	if !g.recovered() {
		return g.Replica.Fence(epoch, lsn, mark, whole)
	}
	return g.FenceAfterLoss(epoch, lsn, mark, fmt.Sprintf("most nodes of the cluster were lost for good: writes after LSN %d may be lost, if they were acknowledged by nodes that went on without those that are left", lsn-1))
}

// Serve implements replicator.Replica.
func (g *gated) Serve(epoch uint64, fence cache.LSN) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.epoch, g.fence = epoch, fence; g.settled >= epoch {
		g.epoch = 0
		g.Replica.Serve(epoch, fence)
	}
}

// Standby implements replicator.Replica.
func (g *gated) Standby() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.epoch != 0 {
		g.epoch = 0
		return
	}
	g.Replica.Standby()
}

// settle tells that a configuration with this epoch is in force.
func (g *gated) settle(epoch uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.settled = max(g.settled, epoch); g.epoch != 0 && g.settled >= g.epoch {
		epoch, g.epoch = g.epoch, 0
		g.Replica.Serve(epoch, g.fence)
	}
}

// owned reports whether this node owns the volume at this moment, and no other can.
func (v *volume) owned() bool {
	r := v.replica.Load()
	return r != nil && r.Current() == nil
}

// forgetOthers gives up what the journal has of volumes that went from this node, or were deleted, while it did not run.
func (n *Node) forgetOthers(ctx context.Context, s *meta.State) {
	for _, id := range n.engine.Orphans() {
		if n.member.holds(s, id) {
			continue // it is about to be opened
		}
		if err := n.engine.Forget(ctx, id, nil, false); err != nil {
			n.log.Error("a volume that is not on this node any more takes room in its journal", "uuid", id, "err", err)
		}
	}
}

// session names what an ACL entry is about.
type session struct{ initiator, target string }

// shutOut returns whose entry at a target was removed or changed, by whichever node, since refresh was called last: sessions that lived by it are to end.
func (f *front) shutOut(state *catalog.State) (out []session) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for name, t := range f.targets {
		now := state.Target(name)
		for _, was := range t.entry.ACLs {
			var is *catalog.ACL
			if now != nil {
				is = now.ACL(was.Initiator)
			}
			if is == nil && !f.n.open(name) || is != nil && !reflect.DeepEqual(is.CHAP, was.CHAP) {
				out = append(out, session{was.Initiator, name})
			}
		}
	}
	return out
}

// settleVolume opens or closes this node's replica of a volume, and brings changed settings into force.
func (n *Node) settleVolume(ctx context.Context, s *meta.State, state *catalog.State, v *volume, entry *catalog.Volume) {
	c, d := s.Configuration(entry.ID), s.Volume(entry.ID)
	if c == nil || d == nil {
		return // the catalogue is newer than s
	}
	reserved := func(state catalog.State) reservation.State {
		for _, r := range state.Reservations {
			if r.Volume == v.id {
				return r.State
			}
		}
		return reservation.State{}
	}
	if !reserved(*state).Equal(v.unit.Reservations()) {
		// What initiators of this node have changed since counts too: state may be older.
		v.unit.LoadReservations(func() reservation.State { return reserved(n.catalog.State()) })
	}
	v.writeCache.Reconcile(entry)
	if v.epoch.Load() != c.Epoch {
		v.unit.Moved() // before any command of the new epoch
		v.epoch.Store(c.Epoch)
	}
	if g := v.gate.Load(); g != nil {
		g.settle(c.Epoch)
	}
	here := n.member.holds(s, v.id)
	engine := v.engine.Load()
	if here && n.replaces(s, v) {
		here = false // for a moment
	}
	if entry.SizeBytes > v.size.Load() {
		v.size.Store(entry.SizeBytes)
		v.unit.CapacityChanged()
	}
	switch {
	case here && engine == nil && v.busy.CompareAndSwap(false, true):
		n.background.Go(func() {
			defer v.busy.Store(false)
			n.openReplica(ctx, v, *entry)
		})
	case !here && engine != nil && !v.busy.Load():
		n.background.Go(func() { n.dropReplica(ctx, v) })
	case engine != nil:
		if now := engine.Status().Config; now.Policy != entry.Policy || now.DirtyBudget != entry.DirtyBudget || now.WriteThrough != entry.WriteThrough {
			if err := engine.SetPolicy(entry.Policy, entry.DirtyBudget, entry.WriteThrough); err != nil {
				n.log.Error("a volume's policy is not in force on this node", "volume", entry.Name, "err", err)
			}
			v.unit.RaiseUnitAttention(ascModeParameters, ascqModeParameters, nil)
		}
	}
}

// openReplica has the engine hold a volume, and tries again until it does.
func (n *Node) openReplica(ctx context.Context, v *volume, entry catalog.Volume) {
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, 10*time.Second) {
		config, err := n.config(ctx, entry)
		if err == nil {
			err = n.replicate(ctx, v, config)
		}
		v.mu.Lock()
		v.openErr = err
		v.mu.Unlock()
		if err == nil || ctx.Err() != nil {
			return
		}
		n.log.Error("volume is not held by this node yet", "volume", entry.Name, "uuid", entry.ID, "err", err)
		if s := n.member.State(); s.Configuration(v.id) != nil && s.Configuration(v.id).Owner == n.member.ID() { // it serves nothing here: another one may
			c := s.Configuration(v.id)
			if next := s.Successor(c, s.Owned()); next != uuid.Nil {
				_ = n.member.TakeOver(ctx, meta.Move{Volume: v.id, Version: c.Version, Owner: next})
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// dropReplica lets go of a volume that is not to be on this node any more.
func (n *Node) dropReplica(ctx context.Context, v *volume) {
	for !v.busy.CompareAndSwap(false, true) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	defer func() {
		v.busy.Store(false)
		if ctx.Err() == nil {
			n.settle(ctx, n.member.State()) // it may be wanted again
		}
	}()
	s := n.member.State()
	here := s.Volume(v.id) != nil && n.member.holds(s, v.id)
	if here && !n.replaces(s, v) {
		return
	}
	if r := v.replica.Load(); r != nil {
		if here {
			r.Fail(errReplaced) // if nobody has told it yet: the owner must not take this copy back into the set
		}
		r.Close()
		v.replica.Store(nil)
	}
	if v.engine.Load() == nil {
		return
	}
	if err := n.engine.Forget(ctx, v.id, nil, false); err != nil {
		n.log.Error("a volume that is not on this node any more still takes room in its journal", "volume", v.name, "err", err)
		select { // busy all the while
		case <-ctx.Done():
		case <-time.After(10 * time.Second):
		}
		return
	}
	v.engine.Store(nil)
	if here {
		n.event("warning", "replica_replaced", v.id, fmt.Sprintf("what this node had of volume %s was damaged, and is replaced by a copy of what the others have", v.name))
		return
	}
	n.log.Info("volume is not on this node any more", "volume", v.name, "uuid", v.id)
}

// holds reports whether this node has a replica of a volume, or is to have one.
func (m *membership) holds(s *meta.State, id uuid.UUID) bool {
	c, d := s.Configuration(id), s.Volume(id)
	return c != nil && d != nil && (slices.Contains(c.Replicas, m.ID()) || slices.Contains(d.Placement, m.ID()))
}

var errReplaced = errors.New("what this node has of the volume is damaged")

// replaces reports whether this node is to give up what it has of a volume, and take a new copy from the others: it is damaged, and they do without it. What this node knows of that is no older than its lease.
func (n *Node) replaces(s *meta.State, v *volume) bool {
	engine := v.engine.Load()
	return engine != nil && engine.Spoiled() && n.member.Lease().Holds(time.Now()) && spares(s, v.id, n.member.ID())
}

// spares reports whether the cluster does without what a node has of a volume: another one serves it, and this one does not count as in sync.
func spares(s *meta.State, volume, node uuid.UUID) bool {
	c := s.Configuration(volume)
	if c == nil || slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == node }) {
		return false
	}
	l := s.Lease(c.Owner)
	return l != nil && !l.Expired
}

// owner returns the node that serves a volume, or is to.
func (m *membership) owner(id uuid.UUID) uuid.UUID {
	if c := m.State().Configuration(id); c != nil {
		return c.Owner
	}
	return uuid.Nil
}

// informed returns an error until the node has heard of the cluster since its start: what it knows may be from long ago, or nothing.
func (m *membership) informed() error {
	if m.Lease().From.IsZero() || !m.entered.Load() {
		return api.Errorf(api.CodeUnavailable, "this node has not heard of the other nodes of its cluster since it was started: see \"isergate cluster list\"")
	}
	return nil
}

// informed returns an error while this node cannot tell how the cluster is.
func (n *Node) informed() error {
	if n.expelled() {
		return errExpelled
	}
	return n.member.informed()
}

// answersFor reports whether it is this node that should serve a volume, and that says so if the contract is not met.
func (n *Node) answersFor(v *volume) bool {
	return n.member == nil || n.member.owner(v.id) == n.member.ID()
}

// at returns who answers for a volume: this node, or its owner.
func (n *Node) at(name string) (api.Service, error) {
	if err := n.informed(); err != nil {
		return nil, err
	}
	state := n.catalog.State()
	entry, err := find(&state, name)
	if err != nil {
		return nil, err
	}
	owner := n.member.owner(entry.ID)
	if owner == n.member.ID() || owner == uuid.Nil {
		return n, nil
	}
	return n.other(owner), nil
}

// service is what a node's API answers with.
func (n *Node) service() api.Service {
	if n.member != nil {
		return routed{n}
	}
	return n
}

// other is the API of another node.
func (n *Node) other(id uuid.UUID) *api.Client {
	return api.NewClientOver("node "+id.String(), func(ctx context.Context) (net.Conn, error) { return n.member.calls.Dial(ctx, id) })
}

// routed is the API of a node of a cluster: what is about a volume is asked of its owner. Other nodes ask the Node itself.
type routed struct{ *Node }

var _ api.Service = routed{}

func ask[T any](r routed, name string, f func(api.Service) (T, error)) (T, error) {
	s, err := r.at(name)
	if err != nil {
		var none T
		return none, err
	}
	if c, ok := s.(*api.Client); ok {
		defer c.Close()
	}
	return f(s)
}

// Volume implements api.Service.
func (r routed) Volume(ctx context.Context, name string) (api.Volume, error) {
	v, err := ask(r, name, func(s api.Service) (api.Volume, error) { return s.Volume(ctx, name) })
	if api.CodeOf(err) == api.CodeUnavailable && r.member.informed() == nil {
		return r.Node.Volume(ctx, name) // what this node knows of it
	}
	return v, err
}

// ChangeVolume implements api.Service.
func (r routed) ChangeVolume(ctx context.Context, name string, c api.ChangeVolume) (api.Volume, error) {
	return ask(r, name, func(s api.Service) (api.Volume, error) { return s.ChangeVolume(ctx, name, c) })
}

// DeleteVolume implements api.Service.
func (r routed) DeleteVolume(ctx context.Context, name string, d api.DeleteVolume) error {
	_, err := ask(r, name, func(s api.Service) (struct{}, error) { return struct{}{}, s.DeleteVolume(ctx, name, d) })
	if api.CodeOf(err) != api.CodeUnavailable || !r.lost(name) {
		return err
	}
	if !d.Lost {
		return api.Errorf(api.CodeUnavailable, "no node that has all of volume %s is there: bring one back, or give up what only those have with --lost, and restore the volume from its bucket", name)
	}
	return r.deleteLost(ctx, name, d.Purge)
}

// lost reports whether no node lives that has all of a volume.
func (n *Node) lost(name string) bool {
	state, s := n.catalog.State(), n.member.State()
	entry, err := find(&state, name)
	if err != nil || n.member.informed() != nil || !n.member.Lease().Holds(time.Now()) {
		return false
	}
	c := s.Configuration(entry.ID)
	return c != nil && !slices.ContainsFunc(c.InSync, func(m meta.Member) bool {
		l := s.Lease(m.Node)
		return l != nil && !l.Expired
	})
}

// deleteLost takes a volume off the catalogue that no living node has. What its bucket has of it stays there, unless it is purged.
func (n *Node) deleteLost(ctx context.Context, name string, purge bool) error {
	if purge {
		if err := n.purgeShared(ctx, name); err != nil {
			return err
		}
	}
	var entry catalog.Volume
	_, err := n.catalog.Update(func(s *catalog.State) error {
		v, err := find(s, name)
		if err != nil {
			return err
		}
		if at := s.MappedAt(v.ID); len(at) > 0 {
			return conflict("volume %s is mapped: isergate lun unmap %s %d", v.Name, at[0].Target, at[0].LUN)
		}
		entry = *v
		s.Volumes = slices.DeleteFunc(s.Volumes, func(e catalog.Volume) bool { return e.ID == entry.ID })
		return nil
	})
	if err != nil {
		return err
	}
	n.event("error", "volume_deleted", entry.ID, fmt.Sprintf("volume %s was deleted, and no living node had all of it: its bucket has what had been destaged", entry.Name))
	return nil
}

// WaitVolume implements api.Service.
func (r routed) WaitVolume(ctx context.Context, name string, w api.WaitVolume) (api.Volume, error) {
	return ask(r, name, func(s api.Service) (api.Volume, error) { return s.WaitVolume(ctx, name, w) })
}

// ClearReservations implements api.Service.
func (r routed) ClearReservations(ctx context.Context, name string) (api.Reservations, error) {
	return ask(r, name, func(s api.Service) (api.Reservations, error) { return s.ClearReservations(ctx, name) })
}

// Targets implements api.Service.
func (r routed) Targets(ctx context.Context) ([]api.Target, error) {
	if err := r.informed(); err != nil {
		return nil, err
	}
	return r.Node.Targets(ctx)
}

// Volumes implements api.Service: each volume as its owner sees it.
func (r routed) Volumes(ctx context.Context) ([]api.Volume, error) {
	if err := r.informed(); err != nil {
		return nil, err
	}
	all, err := r.Node.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // a node that does not answer is no reason to wait long
	defer cancel()
	for _, node := range r.member.Nodes() {
		if node.ID == r.member.ID() || node.Lease == nil || node.Lease.Expired {
			continue
		}
		c := r.other(node.ID)
		theirs, err := c.Volumes(ctx)
		c.Close()
		if err != nil {
			r.log.Debug("a node does not say how its volumes are", "of_node", node.ID, "err", err)
			continue
		}
		for _, v := range theirs {
			i := slices.IndexFunc(all, func(x api.Volume) bool { return x.UUID == v.UUID })
			if id, err := uuid.Parse(v.UUID); i >= 0 && err == nil && r.member.owner(id) == node.ID {
				all[i] = v
			}
		}
	}
	return all, nil
}

// replicate has the engine hold a volume, and the replicator be in charge of it.
func (n *Node) replicate(ctx context.Context, v *volume, config cache.VolumeConfig) error {
	opened, err := n.engine.Replicate(ctx, config, func(r *cache.Replica, held cache.Held) cache.Replicator {
		g := &gated{Replica: r, recovered: func() bool {
			c := n.member.State().Configuration(v.id)
			return c != nil && c.Recovered
		}}
		v.gate.Store(g)
		g.settle(v.epoch.Load()) // what comes later finds the gate
		v.replica.Store(n.member.replicator.Open(v.id, g, held))
		return v.replica.Load()
	})
	if err != nil {
		return err
	}
	v.serve(opened)
	return nil
}

// portalGroup returns the tag of this node's portal group. A member waits until it knows its own; false: the node stopped meanwhile.
func (n *Node) portalGroup() (uint16, bool) {
	if n.member == nil {
		return 1, true
	}
	for s := n.member.State(); ; {
		if self := s.Node(n.member.ID()); self != nil {
			return self.Group, true
		}
		var err error
		if s, err = n.member.Watch(n.ctx, s.Index); err != nil {
			return 0, false
		}
	}
}

// portGroups returns what tells initiators of a volume's paths: each node is a group, and its owner's is the one to prefer. The others forward. Nil: there is one node.
func (n *Node) portGroups(id uuid.UUID) func(scsi.Nexus) []scsi.PortGroup {
	if n.member == nil {
		return nil
	}
	return func(scsi.Nexus) (groups []scsi.PortGroup) {
		s := n.member.State()
		c := s.Configuration(id)
		lives := func(node uuid.UUID) bool {
			if node == n.member.ID() { // if it is cut off it does not hear that its lease has expired
				return n.member.Lease().Holds(time.Now())
			}
			l := s.Lease(node)
			return l != nil && !l.Expired
		}
		for _, node := range s.Nodes {
			if node.State == meta.Gone {
				continue
			}
			g := scsi.PortGroup{ID: node.Group, Ports: []uint16{node.Group}, State: scsi.Unavailable, Others: []scsi.AccessState{scsi.ActiveOptimized, scsi.ActiveNonOptimized, scsi.Transitioning}}
			switch {
			case c == nil || !lives(node.ID):
			case c.Owner == node.ID:
				g.State = scsi.ActiveOptimized
			case lives(c.Owner):
				g.State = scsi.ActiveNonOptimized
			default: // another one is about to take over
				g.State = scsi.Transitioning
			}
			groups = append(groups, g)
		}
		return groups
	}
}

// bestGroup returns the portal group of the node that owns the most of a target's volumes; 0: nobody does, or it is this one.
func (n *Node) bestGroup(t *catalog.Target) uint16 {
	if n.member == nil {
		return 0
	}
	s := n.member.State()
	owned := map[uuid.UUID]int{}
	best := n.member.ID()
	for _, lun := range t.LUNs {
		c := s.Configuration(lun.Volume)
		if c == nil || s.Lease(c.Owner) == nil || s.Lease(c.Owner).Expired {
			continue
		}
		if owned[c.Owner]++; owned[c.Owner] > owned[best] {
			best = c.Owner
		}
	}
	if node := s.Node(best); node != nil && best != n.member.ID() {
		return node.Group
	}
	return 0
}

// listOthers has discovery name the portals of all other nodes.
func (f *front) listOthers(s *meta.State, self uuid.UUID) {
	var list []iscsi.Portal
	for _, node := range s.Nodes {
		if node.ID == self || node.State == meta.Gone {
			continue
		}
		for _, p := range node.Portals {
			if p.Transport == "auto" {
				p.Transport = ""
			}
			list = append(list, iscsi.Portal{Advertise: p.Address, Group: node.Group, Transport: p.Transport})
		}
	}
	f.server.SetOthers(list)
}

// createShared makes a volume that several nodes hold. It waits until it is served.
func (n *Node) createShared(ctx context.Context, entry catalog.Volume, r api.CreateVolume) (api.Volume, error) {
	_, err := n.catalog.Update(func(s *catalog.State) error {
		if s.Volume(entry.Name) != nil {
			return conflict("there is a volume %q already: choose another name", entry.Name)
		}
		return addMapping(s, entry, r.Target, r.LUN)
	})
	if err != nil {
		return api.Volume{}, err
	}
	n.event("info", "volume_created", entry.ID, fmt.Sprintf("volume %s of %s was created", entry.Name, units.Size(entry.SizeBytes)))
	return n.awaitServed(ctx, entry.Name)
}

// awaitServed waits until a volume is served somewhere, but not for ever, and returns what is known of it.
func (n *Node) awaitServed(ctx context.Context, name string) (api.Volume, error) {
	for wait := time.Now().Add(agreedWithin); ; {
		v, err := routed{n}.Volume(ctx, name)
		if err == nil && v.State == string(cache.StateAvailable) && v.ContractMet || time.Now().After(wait) || ctx.Err() != nil {
			return v, err
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// agreedWithin is how long it may take until what the cluster has agreed on is in force everywhere, if nothing is wrong.
const agreedWithin = 15 * time.Second

// deleteShared deletes a volume that several nodes hold. This one owns it.
func (n *Node) deleteShared(ctx context.Context, name string, r api.DeleteVolume) error {
	n.admin.Lock()
	state := n.catalog.State()
	of, err := find(&state, name)
	if err == nil {
		n.endBefore(of.ID, r)
	}
	if err == nil && n.deleting[of.ID] != nil {
		err = conflict("volume %s is being deleted", of.Name)
	}
	if err == nil {
		ctx2, cancel := context.WithCancel(ctx)
		defer cancel()
		ctx, n.deleting[of.ID] = ctx2, cancel
		defer n.endDelete(of.ID)
	}
	n.admin.Unlock()
	if err != nil {
		return err
	}
	entry := *of
	r.Purge = r.Purge || !r.Lost && entry.Deleting != nil && entry.Deleting.Purge
	v := n.volume(entry.ID)
	if v == nil {
		return conflict("volume %s is not open yet", entry.Name)
	}
	if r.Purge {
		err = n.purgeShared(ctx, name)
	} else {
		_, err = n.markShared(name, &catalog.Deletion{})
	}
	if err != nil {
		return err
	}
	engine, err := v.served()
	before, undo := n.describe(v, &state), func() {}
	if err == nil && !r.Purge && !r.Lost {
		undo, err = engine.Retire(ctx)
	}
	if err != nil && !r.Purge {
		_, unmark := n.markShared(name, nil)
		return errors.Join(api.Errorf(api.CodeUnavailable, "volume %s was not deleted, because not all of it is in its bucket: %w: try again when the bucket answers, or delete it with --lost", entry.Name, err), unmark)
	}
	_, err = n.catalog.Update(func(s *catalog.State) error {
		s.Volumes = slices.DeleteFunc(s.Volumes, func(e catalog.Volume) bool { return e.ID == entry.ID })
		return nil
	})
	if err != nil {
		undo()
		return err
	}
	for v.engine.Load() != nil { // followCluster lets go of it
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
	kept := "its bucket keeps it"
	if r.Lost {
		kept += "; discarded " + before.Discarded()
	}
	if r.Purge {
		if err := n.purge(ctx, entry); err != nil { // uploads that were in flight
			return api.Errorf(api.CodeUnavailable, "volume %s is deleted, but not all of its objects are: %w: delete what is below volumes/%s in %s", entry.Name, err, entry.ID, entry.Bucket)
		}
		kept = "its objects are deleted from the bucket"
	}
	n.event("info", "volume_deleted", entry.ID, fmt.Sprintf("volume %s was deleted, %s", entry.Name, kept))
	return nil
}

// replicas describes who holds a volume.
func (n *Node) replicas(v *volume, out *api.Volume) {
	c := n.member.State().Configuration(v.id)
	if c == nil {
		return
	}
	out.Owner = c.Owner.String()
	if d := n.member.State().Volume(v.id); d != nil && c.Owner == n.member.ID() {
		policy, wanted := d.Policy.Effective(d.WriteThrough), copiesWanted(n.member.State(), d)
		if have := len(c.InSync); policy.Flush >= cache.Quorum && have < wanted/2+1 {
			out.ContractMet, out.Reason = false, fmt.Sprintf("%d of %d copies are in sync: what this node alone has is lost with it", have, wanted)
		}
	}
	var progress []replication.Progress
	if r := v.replica.Load(); r != nil {
		progress = r.Progress()
	}
	for _, id := range c.Replicas {
		r := api.Replica{Node: id.String(), InSync: slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == id })}
		for _, p := range progress {
			if uuid.UUID(p.Node) == id {
				r.LSN = uint64(p.Synced)
			}
		}
		if id == n.member.ID() {
			r.LSN = out.Watermarks.Local.LSN
		}
		out.Replicas = append(out.Replicas, r)
	}
}
