// Package seam lets package testsite reach into a gateway, without adding to the public API.
package seam

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Machine replaces a node's surroundings in simulated time. The zero value is the real machine.
// TCP sockets are replaced through package network.
type Machine struct {
	Engine     func(*cache.Options)
	OpenBucket func(context.Context, string, objectstore.Options) (objectstore.Bucket, error)
	ListenAPI  func(http.Handler) (net.Listener, http.Handler, error)

	SharesProcess bool // the node does not watch the process's file descriptors
}

// Parts are the components of a running node.
type Parts struct {
	Catalog       catalog.Store
	Member        *member.Member
	Cfg           *config.Config
	Buckets       *buckets.Set
	Keys          *volumelog.KeyRing
	Front         *frontend.Frontend
	Volumes       *atomic.Pointer[volume.Set]
	Events        *events.Log
	Monitor       *health.Monitor
	Registry      *scrape.Registry
	Service       *admin.Service
	Mirrors       *mirrors.Service
	Fleet         *fleet.Fleet
	Engine        *cache.Engine
	Log           *slog.Logger
	Jobs          *jobs.Scheduler
	Clock         *siteclock.Clock
	Term          *jobs.Term
	Repoint       *repoint.Service
	Ledger        *health.Ledger
	Unready       func(fleet.Topology) string
	Unhealthy     func() string
	RemoteHandler func() http.Handler
	Principal     func(string) (api.Principal, bool)
}

// Package gateway sets these. It imports this package, so its own types are passed as any.
var (
	// Start takes gateway.Options, and returns a *gateway.Node.
	Start func(ctx context.Context, m Machine, options any) (node any, _ *Parts, _ error)
	// Recover takes gateway.Options, recovers the cluster from that node alone, and returns a gateway.Recovery.
	Recover func(ctx context.Context, m Machine, options any) (any, error)
	// Examine runs a recovery drill on an open bucket, and returns a gateway.DrillResult.
	Examine func(context.Context, objectstore.Bucket, *volumelog.KeyRing, *standby.Record) any
)
