package meta

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
)

// State is everything that the cluster agreed on, up to one entry of its log. It is never changed once it was published: readers need no lock, and
// a snapshot is a pointer. Its tables are in the order of their keys, and change by Put and Delete on a Draft.
type State struct {
	Index uint64 `json:"index"` // of the last log entry that is in it
	Term  uint64 `json:"term"`  // of the last command that is in it
	// Level is the feature level that every member must support; 0 before the first finalization. It
	// never decreases. The first release stops at this field, in a snapshot and in a command.
	Level uint8 `json:"level,omitempty"`
	// Format4 is set from LevelFormat4 on. The second release accepts any Level, and stops at this field.
	Format4 bool `json:"format4,omitempty"`
	// Format5 is set from LevelFormat5 on, and stops the third release.
	Format5 bool `json:"format5,omitempty"`
	// Format6 is set from LevelFormat6 on, and stops the fourth release.
	Format6 bool `json:"format6,omitempty"`
	// Format7 is set from LevelFormat7 on, and stops the fifth release.
	Format7 bool `json:"format7,omitempty"`
	// Format8 is set from LevelFormat8 on, and stops the sixth release.
	Format8 bool `json:"format8,omitempty"`
	// Format9 is set from LevelFormat9 on, and stops the seventh release.
	Format9 bool `json:"format9,omitempty"`

	Nodes          []*Node          `json:"nodes"`
	Leases         []*Lease         `json:"leases"`
	Authorities    []*Authority     `json:"authorities"`
	Tokens         []*Token         `json:"tokens"`
	Volumes        []*Volume        `json:"volumes"`
	Configurations []*Configuration `json:"configurations"`
	Reservations   []*Reservations  `json:"reservations"`
	Targets        []*Target        `json:"targets"`
	Buckets        []*Bucket        `json:"buckets"`
	Settings       []*Setting       `json:"settings"`
	// LUNHistories need format level 4.
	LUNHistories []*LUNHistory `json:"lun_histories,omitempty"`
}

// Draft returns a copy whose tables can be changed. The records in them are shared: replace them, do not write to them.
func (s *State) Draft() *State {
	d := *s
	d.Nodes = slices.Clone(s.Nodes)
	d.Leases = slices.Clone(s.Leases)
	d.Authorities = slices.Clone(s.Authorities)
	d.Tokens = slices.Clone(s.Tokens)
	d.Volumes = slices.Clone(s.Volumes)
	d.Configurations = slices.Clone(s.Configurations)
	d.Reservations = slices.Clone(s.Reservations)
	d.Targets = slices.Clone(s.Targets)
	d.Buckets = slices.Clone(s.Buckets)
	d.Settings = slices.Clone(s.Settings)
	d.LUNHistories = slices.Clone(s.LUNHistories)
	return &d
}

// Node returns the node, or nil.
func (s *State) Node(id uuid.UUID) *Node { return find(s.Nodes, id) }

// Lease returns the lease of a node, or nil.
func (s *State) Lease(node uuid.UUID) *Lease { return find(s.Leases, node) }

// Token returns the join token, or nil.
func (s *State) Token(id uuid.UUID) *Token { return find(s.Tokens, id) }

// Volume returns the volume, or nil.
func (s *State) Volume(id uuid.UUID) *Volume { return find(s.Volumes, id) }

// Configuration returns who serves a volume, or nil. Every volume has one.
func (s *State) Configuration(volume uuid.UUID) *Configuration { return find(s.Configurations, volume) }

// Reserved returns the persistent reservations of a volume, or nil.
func (s *State) Reserved(volume uuid.UUID) *Reservations { return find(s.Reservations, volume) }

// Target returns the target of that name, or nil.
func (s *State) Target(name string) *Target { return find(s.Targets, name) }

// Bucket returns what is known of a bucket, or nil.
func (s *State) Bucket(url string) *Bucket { return find(s.Buckets, url) }

// Setting returns the value of a setting, or "".
func (s *State) Setting(name string) string {
	if x := find(s.Settings, name); x != nil {
		return x.Value
	}
	return ""
}

// NodeState says what a node is used for.
type NodeState string

// The states of a node.
const (
	Joining  NodeState = "joining"  // it has not caught up yet
	Up       NodeState = "up"       // it takes volumes
	Draining NodeState = "draining" // it takes none if there is another, and is to give up those that it has
	Gone     NodeState = "gone"     // removed, for ever; part of Raft as long as Server is set
)

// Node is a machine of the cluster.
type Node struct {
	Revised
	ID      uuid.UUID `json:"id"`
	Server  uuid.UUID `json:"server"`  // identity of its Raft log; zero while it has none
	Name    string    `json:"name"`    // to which its certificates are issued
	Key     []byte    `json:"key"`     // SHA-256 of its public key; empty if the operator issues certificates
	Address string    `json:"address"` // host:port for other nodes
	Zone    string    `json:"zone"`    // what fails together
	Portals []Portal  `json:"portals"` // for initiators
	Group   uint16    `json:"group"`   // tag of its portal group, from 1; given by the state machine
	State   NodeState `json:"state"`
	Knows   uint8     `json:"knows"` // the feature level of its program: see Level

	// Witness marks a node that votes and journals, but serves no host. It needs format level 5.
	Witness bool `json:"witness,omitempty"`
	// MaintenanceUntil ends a planned absence; the leader then clears it. It needs format level 5.
	MaintenanceUntil time.Time `json:"maintenance_until,omitzero"`
}

// InMaintenance reports whether the node's absence is planned.
func (n *Node) InMaintenance() bool { return !n.MaintenanceUntil.IsZero() }

func (n *Node) key() uuid.UUID           { return n.ID }
func (n *Node) compare(id uuid.UUID) int { return bytes.Compare(n.ID[:], id[:]) }

// Portal is where initiators reach a node.
type Portal struct {
	Address   string `json:"address"`   // host:port
	Transport string `json:"transport"` // auto, tcp or iser
}

// Lease is a node's permission to serve the volumes that it owns. The node counts it from before it asked for it.
type Lease struct {
	Revised               // the entry that renewed it last
	Node    uuid.UUID     `json:"node"`
	Length  time.Duration `json:"length"`
	Journal uuid.UUID     `json:"journal"` // incarnation of the node's journal
	Issuer  string        `json:"issuer"`  // authority of its certificate
	Applied uint64        `json:"applied"` // how far its own state was when it asked
	Expired bool          `json:"expired"` // the leader has waited long enough
}

func (l *Lease) key() uuid.UUID           { return l.Node }
func (l *Lease) compare(id uuid.UUID) int { return bytes.Compare(l.Node[:], id[:]) }

// Authority issues certificates to nodes. Certificates of each authority in the state are good; the newest issues them. There is none if the operator does.
type Authority struct {
	Revised
	Fingerprint string    `json:"fingerprint"` // SHA-256 of the certificate, in hexadecimal digits
	Certificate []byte    `json:"certificate"` // DER
	Key         []byte    `json:"key"`         // PKCS 8, sealed
	Created     time.Time `json:"created"`
}

func (a *Authority) key() string          { return a.Fingerprint }
func (a *Authority) compare(f string) int { return strings.Compare(a.Fingerprint, f) }

// Token lets a node join.
type Token struct {
	Revised
	ID       uuid.UUID `json:"id"`
	Hash     []byte    `json:"hash"` // SHA-256 of its secret
	Expires  time.Time `json:"expires"`
	Reusable bool      `json:"reusable"` // until then
	UsedBy   uuid.UUID `json:"used_by"`  // node that used it last; that one may repeat itself
}

func (t *Token) key() uuid.UUID           { return t.ID }
func (t *Token) compare(id uuid.UUID) int { return bytes.Compare(t.ID[:], id[:]) }

// Volume is what a volume is opened with, and where it shall be.
type Volume struct {
	Revised
	ID           uuid.UUID    `json:"id"`
	Name         string       `json:"name"`
	SizeBytes    int64        `json:"size_bytes"`
	BlockSize    int32        `json:"block_size"`
	Policy       cache.Policy `json:"policy"`
	DirtyBudget  int64        `json:"dirty_budget_bytes"` // 0: the node's default
	WriteThrough bool         `json:"write_through"`      // an initiator switched the write cache off
	Bucket       string       `json:"bucket"`             // URL of the volume's home
	Created      time.Time    `json:"created"`
	Deleting     *Deletion    `json:"deleting,omitempty"`  // decided, and not finished
	Compress     bool         `json:"compress,omitempty"`  // from LevelFormat3
	Encrypted    bool         `json:"encrypted,omitempty"` // likewise

	// Copies is how many replicas are wanted: 1, 3 or 5; 0 means 3, or as many as there are nodes for them if that is less. With fewer nodes than wanted each has one. Two replicas are
	// worth less than they seem: a write is at the level quorum when both have it, and if either is away nothing gets there until it is back, or a third node is in sync.
	Copies     int         `json:"copies"`
	Placement  []uuid.UUID `json:"placement"`   // nodes that shall have a replica. The first one begins the volume; later the cluster's leader sees to it
	FirstEpoch uint64      `json:"first_epoch"` // from 1, above every epoch that the volume had before; fixed

	// These need format level 3.
	Limits   Limits    `json:"limits,omitzero"`
	Identity uuid.UUID `json:"identity,omitzero"` // replaces ID as the source of the NAA and serial number
	Importer uuid.UUID `json:"importer,omitzero"` // the node that began an unfinished import
	Rollback uuid.UUID `json:"rollback,omitzero"` // marks a rollback in progress, which excludes mapping

	// Protected refuses deletion and rollback. It needs format level 4.
	Protected bool `json:"protected,omitempty"`
	// Trash and Retained need format level 4. Retained counts the snapshots that prevent a purge. It
	// is in this record so that retaining one conflicts with a concurrent deletion.
	Trash    Trash `json:"trash,omitzero"`
	Retained int   `json:"retained,omitempty"`
	// Reverting qualifies Rollback: the volume keeps its LUNs, and refuses I/O. It needs format level 6.
	Reverting bool `json:"reverting,omitempty"`
	// Preferred is the owner that an operator has chosen, or zero. It needs format level 5.
	Preferred uuid.UUID `json:"preferred,omitzero"`
}

func (v *Volume) key() uuid.UUID           { return v.ID }
func (v *Volume) compare(id uuid.UUID) int { return bytes.Compare(v.ID[:], id[:]) }

// Limits bound the load on a volume. A rate of 0 is unlimited.
type Limits struct {
	IOPS           int64         `json:"iops"`
	BytesPerSecond int64         `json:"bytes_per_second"`
	Burst          time.Duration `json:"burst_ns"`
}

// Deletion of a volume that is under way.
type Deletion struct {
	Purge bool `json:"purge"` // its objects in the bucket go too
}

// Target is an iSCSI target: its LUNs, and who may log in.
type Target struct {
	Revised
	Name string `json:"name"` // IQN, EUI or NAA name, in lower case
	LUNs []LUN  `json:"luns"`
	ACLs []ACL  `json:"acls"`
	// Host is the initiator whose attachments the target holds, and Scope the name prefix of the
	// token that made them. They need format level 4.
	Host  string `json:"host,omitempty"`
	Scope string `json:"scope,omitempty"`
	// Transport is the one that Host is meant to use. It needs format level 8.
	Transport string `json:"transport,omitempty"`
}

func (t *Target) key() string             { return t.Name }
func (t *Target) compare(name string) int { return strings.Compare(t.Name, name) }

// LUN maps a logical unit number to a volume.
type LUN struct {
	Number   uint16    `json:"number"`
	Volume   uuid.UUID `json:"volume"`
	ReadOnly bool      `json:"read_only,omitempty"` // needs format level 3
	// Snapshot, if set, is presented instead of the volume. It needs format level 3.
	Snapshot MappedSnapshot `json:"snapshot,omitzero"`
	// Exclusive forbids other LUNs of the volume. It needs format level 4.
	Exclusive bool `json:"exclusive,omitempty"`
}

// ACL lets one initiator in.
type ACL struct {
	Initiator string `json:"initiator"`
	CHAP      *CHAP  `json:"chap,omitempty"` // nil: no authentication is asked for
	// Revision counts the replacements of the entry. It needs format level 6.
	Revision uint64 `json:"revision,omitempty"`
}

// CHAP are the credentials of one initiator. Secrets are sealed. The mutual pair is empty for one-way authentication.
type CHAP struct {
	User         string `json:"user"`
	Secret       []byte `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret []byte `json:"mutual_secret,omitempty"`
}

// Bucket is what is known of a bucket that was attached once.
type Bucket struct {
	Revised
	URL         string    `json:"url"`         // canonical form
	Conditional string    `json:"conditional"` // what the store does with conditional writes
	Examined    time.Time `json:"examined"`
}

func (b *Bucket) key() string            { return b.URL }
func (b *Bucket) compare(url string) int { return strings.Compare(b.URL, url) }

// Reservations are the persistent reservations of a volume (SPC-4, 5.13). What the commands of initiators do to them is decided by who executes these,
// on the record as it was read, and holds if nobody has changed it meanwhile.
type Reservations struct {
	Revised
	Volume      uuid.UUID    `json:"volume"`
	Generation  uint32       `json:"generation"` // PRGENERATION
	APTPL       bool         `json:"aptpl"`      // survives a loss of power
	Type        uint8        `json:"type"`       // 0: registrations only
	Registrants []Registrant `json:"registrants"`
}

func (r *Reservations) key() uuid.UUID           { return r.Volume }
func (r *Reservations) compare(id uuid.UUID) int { return bytes.Compare(r.Volume[:], id[:]) }

// Registrant is an I_T nexus that is registered.
type Registrant struct {
	Initiator string `json:"initiator"` // name of the initiator port, with its ISID
	Target    string `json:"target"`    // name of the target
	Port      uint16 `json:"port"`      // relative target port
	Key       uint64 `json:"key"`
	Holder    bool   `json:"holder"`
}

// Setting is one setting of the whole cluster. Who uses it knows what it means.
type Setting struct {
	Revised
	Name  string `json:"name"`
	Value string `json:"value"`
}

func (x *Setting) key() string             { return x.Name }
func (x *Setting) compare(name string) int { return strings.Compare(x.Name, name) }
