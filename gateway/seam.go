package gateway

import (
	"context"
	"net"
	"net/http"
	"sync"

	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func init() {
	seam.Start = func(ctx context.Context, m seam.Machine, o any) (any, *seam.Parts, error) {
		n, err := startOn(ctx, m, o.(Options))
		if err != nil {
			return nil, nil, err
		}
		return n, &seam.Parts{
			Catalog: n.catalog, Member: n.member, Cfg: &n.cfg, Buckets: n.buckets,
			Keys: &n.keys, Front: n.front, Volumes: &n.volumes, Events: n.events,
			Monitor: n.monitor, Registry: n.registry, Service: n.service, Mirrors: n.mirrors,
			Fleet: n.fleet, Engine: n.engine, Log: n.log, Jobs: n.jobs,
			Clock: n.clock, Term: n.term, Repoint: n.repoint, Ledger: n.ledger,
			Unready: n.unready, Unhealthy: n.unhealthy, RemoteHandler: sync.OnceValue(n.servers.remoteHandler), Principal: n.servers.principal,
		}, nil
	}
	seam.Recover = func(ctx context.Context, m seam.Machine, o any) (any, error) {
		return recoverOn(ctx, m, o.(Options), nil, true)
	}
	seam.Examine = func(ctx context.Context, b objectstore.Bucket, k *volumelog.KeyRing, r *standby.Record) any {
		return new(Drill).examine(ctx, b, k, r)
	}
}

// listenAPI opens the API's socket, and returns the handler to serve on it.
func (n *Node) listenAPI(path string, h http.Handler) (net.Listener, http.Handler, error) {
	if n.machine.ListenAPI != nil {
		return n.machine.ListenAPI(h)
	}
	l, err := listenSocket(path)
	return l, h, err
}
