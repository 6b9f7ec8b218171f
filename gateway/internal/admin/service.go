// Package admin implements the verbs of the API. A verb validates its request, records the intent
// in the catalogue, and waits for the reconciler in package volume.
package admin

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/audit"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/volumelog"
)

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
	Fleet     *fleet.Fleet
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
	opt       Options
	entering  sync.Mutex // one "cluster init" or "cluster join" at a time
	overview  overviewCache
	scheduler snapshot.Scheduler
	standby   standbyState
	spooling  atomic.Int64 // bytes of the qcow2 images being received
}

var _ api.Service = (*Service)(nil)

// New returns the service of a node, and makes it the local node of the fleet.
func New(o Options) *Service {
	a := &Service{opt: o}
	o.Fleet.Local, o.Fleet.Nodes = a, a.nodes
	a.scheduler = snapshot.Scheduler{Assigned: a.assignedSchedules, Confirm: a.confirmSchedule, Group: a.group, Now: time.Now, Event: o.Events.Emit}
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
