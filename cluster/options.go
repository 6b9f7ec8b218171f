package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
)

// Options of a member. Zero values of durations mean the defaults.
type Options struct {
	Dir       string          // the member's own; one process at a time
	Listen    string          // host:port for the other nodes
	Advertise string          // host:port that they are told; default: Listen. A name serves better than an address that may change
	Zone      string          // what fails together
	Portals   []meta.Portal   // where initiators reach the node
	Journal   uuid.UUID       // incarnation of the node's journal
	Operator  *identity.Files // certificates that the operator issues, for all nodes of the cluster; nil: the cluster issues them

	// Stalled returns for how long the node's journal has not answered; 0 if it owes no answer. The node's lease is not renewed meanwhile. Nil: never.
	Stalled func() time.Duration

	Lease      time.Duration // how long a node may serve without hearing of the cluster; see also Pace. 4 s
	Heartbeat  time.Duration // without one for so long a new leader is elected. 1 s
	StallAfter time.Duration // a write of the log that takes longer ends the node's part in Raft until it returns; see also Pace. 2 s
	LostAfter  time.Duration // when a node's lease has been expired for so long its replicas are made anew elsewhere. When nothing has moved for a tenth of it owners are evened out. 10 min
	Moves      int           // volumes that get new replicas at a time. 4

	Logger *slog.Logger // nil: slog.Default
	// Date returns the date by which join tokens and maintenance end. nil: time.Now.
	Date func() time.Time

	// For tests.
	dial          func(ctx context.Context, network, address string) (net.Conn, error)
	disk          func(store) store
	snapshots     uint64        // entries between two snapshots
	commitTimeout time.Duration // Raft's

	// Level is the meta.State.Level with which Init founds a cluster.
	Level uint8
	// Peers are further addresses at which to look for the other nodes while there is no leader.
	Peers []string
	// Bucket is what Join tells the cluster about this node's bucket.
	Bucket Bucket
	// CheckBucket returns an error if m must refuse a new node with that bucket. Nil admits all.
	CheckBucket func(m *Member, b Bucket) error
	// Witness makes the node a meta.Node.Witness once its cluster is at format level 5 and has
	// another server.
	Witness bool
	// Replace is the name, address or ID of a node that is down. Join then drains that node, and this one
	// removes it. It needs format level 6.
	Replace string
	// NodeName returns the name that a node has given itself. Nil leaves them its address and ID.
	NodeName func(uuid.UUID) string
	// OnHandout is told the outcome of each request for a Handout, before the reply is sent. It may be nil.
	OnHandout func(HandoutAttempt)
	// OnLapse is told of each Lapse of a second or more, soon after its end. It may be nil.
	OnLapse func(Lapse)
}

// Bucket is where a node is configured to store new volumes.
type Bucket struct {
	URL   string `json:"url"`
	Local bool   `json:"local,omitempty"` // in the node's memory or data directory
}

func (o *Options) ensureDefaults() {
	if o.Advertise == "" {
		o.Advertise = o.Listen
	}
	if o.Lease == 0 {
		o.Lease = 4 * time.Second
	}
	if o.Heartbeat == 0 {
		o.Heartbeat = time.Second
	}
	if o.StallAfter == 0 {
		o.StallAfter = 2 * time.Second
	}
	if o.LostAfter == 0 {
		o.LostAfter = 10 * time.Minute
	}
	if o.Moves == 0 {
		o.Moves = 4
	}
	if o.Stalled == nil {
		o.Stalled = func() time.Duration { return 0 }
	}
	if o.Date == nil {
		o.Date = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.snapshots == 0 {
		o.snapshots = 1024
	}
}

// Validate returns every fault of the options, after their defaults.
func (o Options) Validate() error {
	o.ensureDefaults()
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("cluster: "+format, args...))
		}
	}
	bad(o.Dir == "", "no directory")
	for _, a := range []string{o.Listen, o.Advertise} {
		host, port, err := net.SplitHostPort(a)
		bad(err != nil || port == "", "invalid address %q: use host:port", a)
		if a == o.Advertise && err == nil {
			ip := net.ParseIP(host)
			bad(host == "" || ip != nil && ip.IsUnspecified() || port == "0", "other nodes cannot connect to %q: advertise a name or an address of this machine", a)
		}
	}
	bad(o.Lease < 4*o.Heartbeat || o.Lease > meta.MaxLease, "a lease of %v is not between four heartbeats (%v each) and %v", o.Lease, o.Heartbeat, meta.MaxLease)
	bad(o.Heartbeat < 0 || o.StallAfter < 0 || o.LostAfter < 0 || o.Moves < 0, "a duration or a number is negative")
	return errors.Join(errs...)
}
