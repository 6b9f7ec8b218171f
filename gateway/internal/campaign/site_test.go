package campaign

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator"
)

const (
	volumeName = "v"
	targetName = "iqn.2026-11.com.example:campaign"
)

// site is a gateway or a cluster, and what it is expected to serve.
type site struct {
	*sequence
	name  string
	nodes []*node

	bucket  *bucket
	holds   bool    // the volume is in the catalogue, and mapped
	content content // as acknowledged
	ack     string
	// accident is when the site's files were last tampered with. It excuses a refusal or a reported
	// loss, and is reset once a new write has reached the bucket.
	accident time.Time
	dirty    bool    // written to since the last accident or barrier
	takenAt  content // what the other site got when it took the volume over
}

// node is one gateway.
type node struct {
	*api.Client
	config  config.Config
	running *gateway.Node
	backups []backup
}

// backup is a copy of a stopped node's files.
type backup struct {
	dir    string
	bucket *bucket // that its catalogue names
}

func (q *sequence) newSite(name string, nodes int, b *bucket) *site {
	s := &site{sequence: q, name: name, bucket: b}
	for range nodes {
		c := config.Config{DataDir: q.newPath("data"), Open: true, Portals: []config.Portal{{Listen: "127.0.0.1:0", Transport: config.TransportTCP}}}
		if nodes > 1 {
			host := q.reserveHost()
			c.Portals[0].Listen, c.Cluster.Listen = host+":7501", host+":7502"
		}
		if faults := c.Complete(); faults != nil {
			q.Fatal(faults)
		}
		// Below the configurable minimum, which is sized for commands of 4 MiB.
		c.Cache.Segment, c.Cache.Journal = units.MiB, 4*units.MiB
		c.Cache.ReadCache = pick(q, -1, 4*units.MiB) // one on disk can go stale, but hides bucket damage
		c.Cache.Arena, c.Cache.MapMemory, c.Cache.ReadCacheMemory = 4*units.MiB, units.MiB, 4*units.MiB
		c.Cache.Object, c.Cache.ObjectAge = 64*units.KiB, time.Hour // a backlog stays until a barrier
		client, err := api.NewClient("unix:"+c.API.Socket, api.ClientOptions{})
		q.must(err)
		s.nodes = append(s.nodes, &node{Client: client, config: c})
	}
	q.Cleanup(s.stop)
	if nodes > 1 {
		s.formCluster()
	}
	return s
}

// reserveHost returns a loopback address that no other sequence uses, in any process.
func (q *sequence) reserveHost() (host string) {
	q.eventually(func() error {
		host = fmt.Sprintf("127.253.%d.%d", rand.IntN(256), 1+rand.IntN(254))
		l, err := net.Listen("tcp", host+":7500")
		if err == nil {
			q.Cleanup(func() { _ = l.Close() })
		}
		return err
	})
	return host
}

func (s *site) formCluster() {
	s.start()
	for i, n := range s.nodes {
		s.eventually(func() error {
			if i == 0 {
				return n.InitCluster(s.Context())
			}
			token, err := s.nodes[0].NewToken(s.Context(), api.NewToken{})
			if err != nil {
				return err
			}
			return n.JoinCluster(s.Context(), api.JoinCluster{Token: token.Token})
		})
		s.stopNode(n)
		s.start()
	}
	s.eventually(func() error {
		c, err := s.nodes[0].Cluster(s.Context())
		if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter || n.State != "up" }) {
			return fmt.Errorf("the cluster has not formed: %+v", c)
		}
		return err
	})
}

func (s *site) clustered() bool { return len(s.nodes) > 1 }

// admin returns the node that the operator talks to. In a cluster it is not the first owner.
func (s *site) admin() *node { return s.nodes[len(s.nodes)-1] }

func (s *site) other() *site {
	if s == s.sites[0] {
		return s.sites[1]
	}
	return s.sites[0]
}

// start starts the nodes that are stopped, and waits until all serve.
func (s *site) start() {
	for i, n := range s.nodes {
		if n.running != nil {
			continue
		}
		n.config.Bucket.URL = s.bucket.url()
		log := slog.New(slog.NewTextHandler(&s.trace, &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", fmt.Sprint(s.name, i))
		var err error
		n.running, err = gateway.Start(s.Context(), gateway.Options{Config: n.config, Logger: log})
		s.must(err)
	}
	for _, n := range s.nodes {
		s.eventually(func() error {
			status, err := n.Status(s.Context())
			if err == nil && status.State != api.Serving {
				err = fmt.Errorf("site %s is %s", s.name, status.State)
			}
			return err
		})
	}
}

func (s *site) stopNode(n *node) {
	if n.running == nil {
		return
	}
	n.Close()
	if err := n.running.Stop(context.Background()); err != nil {
		s.Error(err)
	}
	n.running = nil
}

func (s *site) stop() {
	for _, n := range s.nodes {
		s.stopNode(n)
	}
}

// withLUN logs in for the duration of f. It gives up when the volume goes out of service.
func (s *site) withLUN(f func(context.Context, *initiator.LUN) error) error {
	ctx, cancel := context.WithTimeout(s.Context(), timeout)
	defer cancel()
	n := s.admin()
	go func() {
		for tick := time.Tick(500 * time.Millisecond); ctx.Err() == nil; {
			<-tick
			if v, err := n.Volume(ctx, volumeName); err == nil && refusal(v) != "" {
				cancel()
			}
		}
	}()
	status, err := n.Status(ctx)
	s.must(err)
	session, err := initiator.Dial(ctx, initiator.Options{Portal: status.Portals[0].Listen, InitiatorName: targetName + "-host", TargetName: targetName})
	if err != nil {
		return err
	}
	defer session.Close()
	lun, err := session.OpenLUN(ctx, 0)
	if err != nil {
		return err
	}
	return f(ctx, lun)
}
