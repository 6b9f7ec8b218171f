// Package fleet calls the nodes of a site: one node, all of them, or the owner of a volume. It keeps
// the connections, decides which failures are retried, and lists this node's running operations.
package fleet

import (
	"context"
	"net"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// Node is the API of this node or of a peer. It answers for that node alone.
type Node interface {
	api.Service
	api.AccessService
	api.AttachService
	api.BucketService
	api.CacheService
	api.ChartService
	api.ChunkService
	api.CostService
	api.HardwareService
	api.ImportPassService
	api.ImportStepService
	api.JobService
	api.KeyService
	api.MeterService
	api.MirrorService
	api.OverviewService
	api.PastService
	api.PieceService
	api.Refresher
	api.SettingsService
	api.SnapshotLabeler
	api.SnapshotService
	api.StandbyService
	api.TimingService
	api.Uploader
	api.Verifier
}

// Call is a request to a node. It must use the context that it is given.
type Call func(context.Context, Node) error

// Topology is the nodes that serve a catalogue.
type Topology interface {
	api.View
	// Ready returns an error while this node's view of the others may be arbitrarily old.
	Ready() error
	// Owner returns the owner of a volume, and a number that changes with each new owner.
	Owner(volume uuid.UUID) (node uuid.UUID, term uint64)
	// CanFailOver reports whether there is quorum, and an in-sync replica of a volume is online.
	CanFailOver(volume uuid.UUID) bool
	// Peers reports for each other node whether it is online.
	Peers() map[uuid.UUID]bool
	// Dial connects to the API of another node.
	Dial(ctx context.Context, node uuid.UUID) (net.Conn, error)
	// Describe adds the node's membership to its status.
	Describe(*api.Status)
}

// Standalone returns the Topology of a node that is in no cluster.
func Standalone(node uuid.UUID) Topology { return standalone{node} }

type standalone struct{ node uuid.UUID }

func (standalone) CatchUp(context.Context) bool                      { return true }
func (standalone) Ready() error                                      { return nil }
func (s standalone) Owner(uuid.UUID) (uuid.UUID, uint64)             { return s.node, 0 }
func (standalone) CanFailOver(uuid.UUID) bool                        { return false }
func (standalone) Peers() map[uuid.UUID]bool                         { return nil }
func (standalone) Dial(context.Context, uuid.UUID) (net.Conn, error) { return nil, net.ErrClosed }
func (standalone) Describe(*api.Status)                              {}

// Fleet is a site as one of its nodes sees it. Its connections end with those of the Topology.
type Fleet struct {
	Topology
	Self  uuid.UUID
	Local Node
	// Nodes lists the members, and this node even if it is not one.
	Nodes      func(context.Context) []api.ClusterNode
	Operations Operations

	clients sync.Map // an *api.Client by node
}

// AtNode returns the API of a node. Its calls are not retried. The nil UUID, which owns the volumes
// that are not listed, means this node.
func (f *Fleet) AtNode(node uuid.UUID) Node {
	if f.isSelf(node) {
		return f.Local
	}
	c, ok := f.clients.Load(node)
	if !ok {
		dial := func(ctx context.Context) (net.Conn, error) { return f.Dial(ctx, node) }
		c, _ = f.clients.LoadOrStore(node, api.NewClientOver("node "+node.String(), dial))
	}
	return c.(*api.Client)
}

func (f *Fleet) isSelf(node uuid.UUID) bool { return node == f.Self || node == uuid.Nil }
