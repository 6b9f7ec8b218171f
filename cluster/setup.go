package cluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/raftlog"
)

// IsMember reports whether a directory is that of a member. One that has only begun to join is none.
func IsMember(dir string) (bool, error) {
	id, err := identity.Load(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && id.Server != uuid.Nil, err
}

// WasMember reports whether a directory is or ever was that of a member.
func WasMember(dir string) bool {
	id, err := identity.Load(dir)
	return err == nil && id.Group != uuid.Nil
}

// load returns the identity of a member.
func load(dir string) (*identity.Identity, error) {
	id, err := identity.Load(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s is empty: start a cluster with init, or join one with a token", ErrNoMember, dir)
	}
	if err != nil {
		return nil, err
	}
	if id.Server == uuid.Nil {
		return nil, fmt.Errorf("%w: joining with %s was not finished: join again", ErrNoMember, dir)
	}
	return id, nil
}

// newServer makes an empty log in a directory of its own, with a new identity. It belongs to the node once the node's identity names it.
func newServer(dir string) (uuid.UUID, *raftlog.Store, error) {
	server := uuid.New()
	if err := os.MkdirAll(serverDir(dir, server), 0o700); err != nil {
		return server, nil, fmt.Errorf("cluster: %w", err)
	}
	vfs.NoCopy(vfs.OS(), serverDir(dir, server))
	s, err := raftlog.Create(logPath(dir, server))
	return server, s, err
}

// self returns the record of a new node.
func (o *Options) self(id *identity.Identity, key []byte) *meta.Node {
	return &meta.Node{ID: id.Node, Server: id.Server, Name: id.Name, Key: key, Address: o.Advertise, Zone: o.Zone, Portals: o.Portals, State: meta.Joining, Knows: meta.SupportedLevel()}
}

// foundedAt is the index of the command that begins a cluster. Raft's configuration comes before it.
const foundedAt = 2

// Init makes this node the first of a new cluster. It keeps the identity that it had before; zero means a new one. The directory may not belong to a member.
func Init(o Options, node uuid.UUID) error {
	if err := o.Validate(); err != nil {
		return err
	}
	o.ensureDefaults()
	if o.Witness {
		return errors.New("cluster: a witness cannot create a cluster: create it on a server, and join it from here")
	}
	if identity.Exists(o.Dir) {
		return fmt.Errorf("cluster: %s belongs to a member already: remove it to start over", o.Dir)
	}
	if node == uuid.Nil {
		node = uuid.New()
	}
	server, s, err := newServer(o.Dir)
	if err != nil {
		return err
	}
	defer s.Close()
	id := &identity.Identity{Node: node, Server: server, Group: uuid.New(), Name: node.String(), Secret: identity.NewSecret()}
	found := &meta.State{Level: o.Level}
	var key []byte
	if o.Operator != nil {
		_, id.Name, err = o.Operator.Load()
	} else {
		key, err = o.ownAuthority(id, found)
	}
	if err != nil {
		return err
	}
	first := o.self(id, key)
	first.State = meta.Up
	meta.Put(&found.Nodes, first)
	id.Peers, id.Index = knownFrom(found).Peers, foundedAt

	// The log begins with this server as the only one, and with what it has to agree on with itself.
	snaps, err := snapshots(&o, server)
	if err != nil {
		return err
	}
	address, transport := raft.NewInmemTransport(raft.ServerAddress(node.String()))
	if err := raft.BootstrapCluster(o.config(server), s, s, snaps, transport, raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(server.String()), Address: address}}}); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	u, err := new(meta.State).Diff(found)
	if err != nil {
		return err
	}
	text, err := (&meta.Command{ID: uuid.New(), By: node, Update: u}).Encode()
	if err != nil {
		return err
	}
	if err := s.StoreLog(&raft.Log{Index: foundedAt, Term: 1, Type: raft.LogCommand, Data: text}); err != nil {
		return err
	}
	return id.Save(o.Dir)
}

// ownAuthority gives a new cluster an authority, and its first node a certificate. It returns the hash of the node's key.
func (o *Options) ownAuthority(id *identity.Identity, s *meta.State) ([]byte, error) {
	a, err := newAuthority(id.Secret)
	if err != nil {
		return nil, err
	}
	meta.Put(&s.Authorities, a)
	signer, key, err := identity.NewKey()
	if err != nil {
		return nil, err
	}
	id.Key, id.Roots = key, [][]byte{a.Certificate}
	if id.Chain, err = issue(a, id.Secret, id.Name, signer.Public()); err != nil {
		return nil, err
	}
	return identity.KeyHash(signer.Public())
}

// Remains is what the log of a member that does not run holds, to its end, committed or not.
type Remains struct {
	Node        uuid.UUID
	Term, Index uint64    // of the last entry: of several members the one with the highest, compared in that order, has the newest log
	Until       time.Time // when that was made; zero if it is not known
	State       *meta.State
	Voters      []uuid.UUID // nodes that have a vote in Raft
}

// Inspect reads the log of a member, which must not run.
func Inspect(dir string) (*Remains, error) {
	id, err := load(dir)
	if err != nil {
		return nil, err
	}
	o := Options{Dir: dir}
	o.ensureDefaults()
	s, err := openStore(o, id.Server)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	snaps, err := snapshots(&o, id.Server)
	if err != nil {
		return nil, err
	}
	left, m, err := newestSnapshot(snaps)
	if err != nil {
		return nil, err
	}
	last, err := s.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	for index := left.Index + 1; index <= last; index++ {
		var l raft.Log
		if err := s.GetLog(index, &l); err != nil {
			return nil, fmt.Errorf("cluster: entry %d of the log: %w", index, err)
		}
		switch l.Type {
		case raft.LogCommand:
			if _, err := m.Apply(l.Index, l.Term, l.Data); err != nil {
				return nil, err
			}
		case raft.LogConfiguration:
			left.vote(raft.DecodeConfiguration(l.Data))
		}
		left.Term, left.Index = l.Term, l.Index
	}
	if l := new(raft.Log); s.GetLog(left.Index, l) == nil { // also if a snapshot covers it
		left.Until = l.AppendedAt
	}
	left.Node, left.State = id.Node, m.State()
	return left, nil
}

// newestSnapshot returns the newest snapshot that can be read, as Raft does; the beginning if there is none.
func newestSnapshot(snaps raft.SnapshotStore) (*Remains, *meta.Machine, error) {
	list, err := snaps.List()
	if err != nil || len(list) == 0 {
		return new(Remains), meta.NewMachine(), err
	}
	var errs []error
	for _, x := range list {
		about, r, err := snaps.Open(x.ID)
		if err == nil {
			var m *meta.Machine
			m, err = meta.Restore(r)
			if _ = r.Close(); err == nil {
				left := &Remains{Term: about.Term, Index: about.Index}
				left.vote(about.Configuration)
				return left, m, nil
			}
		}
		errs = append(errs, err)
	}
	return nil, nil, fmt.Errorf("cluster: no snapshot can be read: %w", errors.Join(errs...))
}

func (r *Remains) vote(c raft.Configuration) {
	r.Voters = nil
	for _, s := range c.Servers {
		if node, err := uuid.Parse(string(s.Address)); err == nil && s.Suffrage == raft.Voter {
			r.Voters = append(r.Voters, node)
		}
	}
}

// Leave makes a member's directory one that can join a cluster, as the same node. The member must not run. What it held of the old cluster may be all that is left of that, so it stays, in the directory
// that Leave returns: with the identity from there in dir the node is a member as before.
func Leave(dir string) (kept string, err error) {
	id, err := load(dir)
	if err != nil {
		return "", err
	}
	kept = serverDir(dir, id.Server)
	if err := os.MkdirAll(kept, 0o700); err != nil {
		return "", fmt.Errorf("cluster: %w", err)
	}
	if err := id.Save(kept); err != nil {
		return "", err
	}
	id.Server = uuid.Nil
	return kept, id.Save(dir)
}

// Recover makes this node a cluster of its own after a majority of the voters was lost for good, with what its log holds. No member may run. The others, if
// they are still there, join again; they keep their identity and their journals. What may have been lost, and what is done about it, is in DESIGN.md. It may be repeated until it succeeds.
func Recover(o Options, how meta.Recovery) error {
	o.ensureDefaults()
	id, err := load(o.Dir)
	if err != nil {
		return err
	}
	s, err := openStore(o, id.Server)
	if err != nil {
		return err
	}
	defer s.Close()
	snaps, err := snapshots(&o, id.Server)
	if err != nil {
		return err
	}
	id.Group = uuid.New() // first: whoever is left of the old group must not write to this log
	if err := id.Save(o.Dir); err != nil {
		return err
	}
	address, transport := raft.NewInmemTransport(raft.ServerAddress(id.Node.String()))
	r := &recovery{machine: meta.NewMachine(), self: id.Node, how: how}
	err = raft.RecoverCluster(o.config(id.Server), r, s, s, snaps, transport, raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id.Server.String()), Address: address}}})
	if err != nil {
		return fmt.Errorf("cluster: recovery: %w", err)
	}
	return nil
}

// recovery is the state machine as Recover runs it: to the end of the log, and once more changed by the recovery itself.
type recovery struct {
	machine *meta.Machine
	self    uuid.UUID
	how     meta.Recovery
	err     error
}

// Apply implements raft.FSM.
func (r *recovery) Apply(l *raft.Log) any {
	if r.err == nil {
		_, r.err = r.machine.Apply(l.Index, l.Term, l.Data)
	}
	return nil
}

// Snapshot implements raft.FSM. With an error nothing is written.
func (r *recovery) Snapshot() (raft.FSMSnapshot, error) {
	if r.err == nil {
		r.err = r.machine.Recover(r.self, r.how)
	}
	return snapshot{r.machine.Snapshot()}, r.err
}

// Restore implements raft.FSM.
func (r *recovery) Restore(source io.ReadCloser) error {
	m, err := meta.Restore(source)
	if err == nil {
		r.machine = m
	}
	return err
}
