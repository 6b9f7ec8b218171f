// Package admin implements the verbs of the API. A verb validates its request, records the intent
// in the catalogue, and waits for the reconciler in package volume.
package admin

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/audit"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Topology is the nodes that serve a catalogue. Callers close the clients that it returns.
type Topology interface {
	api.View
	// Ready returns an error while this node's view of the others may be arbitrarily old.
	Ready() error
	// Owner returns the owner of a volume, and a number that changes with each new owner.
	Owner(volume uuid.UUID) (node uuid.UUID, term uint64)
	// Client returns the API of another node.
	Client(node uuid.UUID) *api.Client
	// Peers returns the APIs of the other nodes that are online.
	Peers() map[uuid.UUID]*api.Client
	// Describe adds the node's membership to its status.
	Describe(*api.Status)
}

// Standalone returns the Topology of a node that is in no cluster.
func Standalone(node uuid.UUID) Topology { return standalone{node} }

type standalone struct{ node uuid.UUID }

func (standalone) CatchUp(context.Context) bool          { return true }
func (standalone) Ready() error                          { return nil }
func (s standalone) Owner(uuid.UUID) (uuid.UUID, uint64) { return s.node, 0 }
func (standalone) Client(uuid.UUID) *api.Client          { return nil }
func (standalone) Peers() map[uuid.UUID]*api.Client      { return nil }
func (standalone) Describe(*api.Status)                  {}

// Options of a Service.
type Options struct {
	Config    *config.Config
	Destage   func() *config.Destage // in force now: a reload changes it
	Prices    func() config.Cost     // likewise
	Current   func() *config.Config  // likewise
	Version   string
	Started   time.Time
	Catalog   catalog.Store
	Ownership volume.Ownership
	Topology  Topology
	Volumes   *volume.Set
	Engine    *cache.Engine
	Buckets   *buckets.Set
	Repoint   *repoint.Service
	Mirrors   *mirrors.Service
	Frontend  *frontend.Frontend
	Events    *events.Log
	Health    *health.Monitor
	Ledger    *health.Ledger
	Metrics   prometheus.Gatherer
	Audit     *audit.Log
	Logger    *slog.Logger

	Keys       *volumelog.KeyRing
	ReloadKeys func(context.Context) error

	// Only the cluster verbs use these.
	Member  *member.Member  // nil on a standalone node
	Cluster cluster.Options // to found or join a cluster with
	Again   chan struct{}   // closed to have the node restarted as a member
}

// Service answers for this node alone; see Router. gateway.Node embeds it, so its exported methods
// are public API.
type Service struct {
	opt        Options
	entering   sync.Mutex // one "cluster init" or "cluster join" at a time
	overview   overviewCache
	operations operations
	scheduler  snapshot.Scheduler
	standby    standbyState
	spooling   atomic.Int64 // bytes of the qcow2 images being received
	refreshers sync.Map     // an *api.Client by node, so that a burst of changes shares connections
}

var _ api.Service = (*Service)(nil)

// New returns the service of a node.
func New(o Options) *Service {
	a := &Service{opt: o}
	a.scheduler = snapshot.Scheduler{Assigned: a.assignedSchedules, Confirm: a.confirmSchedule, Connect: a.connectGroup, Now: time.Now, Event: o.Events.Emit}
	a.initStandby()
	return a
}

func invalid(format string, args ...any) error {
	return api.Errorf(api.CodeInvalid, format, args...)
}

func notFound(format string, args ...any) *api.Error {
	return api.Errorf(api.CodeNotFound, format, args...)
}

func conflict(format string, args ...any) *api.Error {
	return api.Errorf(api.CodeConflict, format, args...)
}
