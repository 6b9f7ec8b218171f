package campaign

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitetest"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	volumeName = "v"
	volumeSize = 1 << 20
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
	unsure  content // what it is instead if an unanswered request took effect
	ack     string
	lowered bool // a restore has lowered quorum, which the bucket still records
	// accident is when the site's files were last tampered with. It excuses a refusal or a reported
	// loss, and is reset once a new write has reached the bucket.
	accident time.Time
	dirty    bool    // written to since the last accident or barrier
	takenAt  content // what the other site got when it took the volume over

	keys      keyRing
	snapshots []string // oldest first
	killDue   bool     // the next command is to be interrupted by kill -9
}

func (q *sequence) newSite(name string, nodes int, b *bucket) *site {
	s := &site{sequence: q, name: name, bucket: b}
	for i := range nodes {
		n := &node{settings: settings{Name: fmt.Sprint(name, i), DataDir: q.onNewDisk("data"), Socket: q.newPath("socket"), KeyFile: q.newPath("keys")}}
		if nodes > 1 {
			n.Host = sitetest.FreeHost(q.T)
		}
		n.ReadCache = pick(q, -1, int64(4*units.MiB)) // one on disk can go stale, but hides bucket damage
		var err error
		n.Client, err = api.NewClient("unix:"+n.Socket, api.ClientOptions{})
		q.must(err)
		s.nodes = append(s.nodes, n)
	}
	s.setKeys(q.newKey())
	q.Cleanup(s.stop)
	if nodes > 1 {
		s.formCluster()
	}
	return s
}

func (s *site) formCluster() {
	s.start()
	var clients []*api.Client
	for _, n := range s.nodes {
		clients = append(clients, n.Client)
	}
	sitetest.FormCluster(s.T, clients...)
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
	for _, n := range s.nodes {
		if n.process == nil {
			n.Bucket = s.bucket.url()
			s.must(n.start(&s.trace))
		}
	}
	for _, n := range s.nodes {
		s.eventually(func() error {
			status, err := n.Status(s.Context())
			if err != nil || status.State != api.Serving {
				return fmt.Errorf("site %s is %s: %v", s.name, status.State, err)
			}
			n.portal = status.Portals[0].Listen
			return nil
		})
	}
}

func (s *site) stopNode(n *node) {
	if err := n.stop(); err != nil {
		s.Error(err)
	}
}

func (s *site) stop() {
	for _, n := range s.nodes {
		s.stopNode(n)
	}
}

type lun = initiator.LUN

// withLUN logs in for the duration of f. It gives up when the volume goes out of service. In a
// cluster, where a failover may fail a command or end the session, it logs in again and repeats f.
func (s *site) withLUN(volume string, number uint16, f func(context.Context, *lun) error) error {
	ctx, cancel := context.WithTimeout(s.Context(), timeout)
	defer cancel()
	n := s.admin()
	go func() {
		for tick := time.Tick(500 * time.Millisecond); ctx.Err() == nil; {
			<-tick
			if v, err := n.Volume(ctx, volume); err == nil && refusal(v) != "" {
				cancel()
			}
		}
	}()
	for pause := backoff.New(10*time.Millisecond, 500*time.Millisecond); ; {
		if err := n.withSession(ctx, number, f); err == nil || !s.clustered() || pause.Wait(ctx) != nil {
			return err
		}
	}
}

func (n *node) withSession(ctx context.Context, number uint16, f func(context.Context, *lun) error) error {
	session, err := initiator.Dial(ctx, initiator.Options{Portal: n.portal, InitiatorName: targetName + "-host", TargetName: targetName})
	if err != nil {
		return err
	}
	defer session.Close()
	lun, err := session.OpenLUN(ctx, number)
	if err != nil {
		return err
	}
	return f(ctx, lun)
}
