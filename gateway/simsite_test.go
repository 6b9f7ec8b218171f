package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/replay"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// simWorld holds sites, buckets and hosts in one synctest bubble. The gateways are real and run all
// their background work. Their network, buckets, journal disks and map stores are in memory.
type simWorld struct {
	// deniesKey, if set, is asked before each request to a bucket. The ID of a node's own key is "".
	deniesKey atomic.Pointer[func(id string, at simStore, op objectstore.Op) bool]

	t              *testing.T
	seed           uint64
	privateExtents int // cache.Options.PrivateMapExtents of its nodes
	began          time.Time
	net            *simnet.Network
	sites          []*worldSite
	buckets        sync.Map // *simBucket by URL
	aliases        int      // buckets that linkTo has made

	// onAPI sees each request that a node has answered on its API socket.
	onAPI func(n *simNode, method, path string, status int)

	traced, logged simText
}

// runWorld runs a test in a new world. It seeds the whole process, so t must not be parallel.
func runWorld(t *testing.T, seed uint64, test func(w *simWorld)) {
	testtier.SlowUnderRace(t) // a skip inside the bubble would not end the caller
	replay.Seed(t, seed)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // faster, and repeats a seed more closely
	emptyPools()
	defer emptyPools()
	tuneForCampaign()
	var clock atomic.Int64
	defer watchForStall(t.Name(), &clock)()
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan struct{})
		t.Cleanup(func() { close(ended) })
		go func() {
			for tick := time.Tick(time.Second); ; clock.Add(1) {
				select {
				case <-tick:
				case <-ended:
					return
				}
			}
		}()
		w := newWorld(t, seed)
		defer replay.Save(t, w.trace)
		test(w)
	})
}

// emptyPools drops pooled objects. Some hold channels, which must not enter or leave a bubble.
func emptyPools() {
	runtime.GC()
	runtime.GC()
}

// newWorld makes a world in the caller's bubble. Hosts and replay need runWorld instead.
func newWorld(t *testing.T, seed uint64) *simWorld {
	testtier.SlowUnderRace(t)
	return &simWorld{t: t, seed: seed, began: time.Now(), net: simnet.New(t)}
}

func (w *simWorld) draw(parts ...any) uint64 { return replay.Draw(w.seed, parts...) }

func (w *simWorld) tracef(format string, args ...any) {
	fmt.Fprintf(&w.traced, "%.6f %s\n", time.Since(w.began).Seconds(), fmt.Sprintf(format, args...))
}

// trace lists the bucket and API requests, starts, crashes and calls of tracef, with their times.
func (w *simWorld) trace() string { return w.traced.String() }

// logs returns the logs of all gateways.
func (w *simWorld) logs() string { return w.logged.String() }

// simText is a buffer for concurrent writers.
type simText struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (s *simText) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *simText) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

type siteOptions struct {
	bucket    *simBucket
	nodes     int      // more than one form a cluster
	level     int      // format level of the installation; 0 is the newest
	keys      []string // master keys in hexadecimal
	configure func(*config.Config)
}

// worldSite is a standalone node or a cluster.
type worldSite struct {
	w       *simWorld
	name    string
	dir     string
	options siteOptions
	nodes   []*simNode
	links   sync.Map // *simLink by *simBucket
	formed  bool     // the nodes have been made a cluster
}

// newSite installs and starts a site.
func (w *simWorld) newSite(name string, o siteOptions) *worldSite {
	s := &worldSite{w: w, name: name, dir: w.t.TempDir(), options: o}
	w.sites = append(w.sites, s)
	s.setKeys(o.keys...)
	for range cmp.Or(o.nodes, 1) {
		s.addNode()
	}
	if err := s.start(); err != nil {
		w.t.Fatalf("site %s: %v\n%s", name, err, w.logs())
	}
	return s
}

func (s *worldSite) keyFile() string { return filepath.Join(s.dir, "keys") }

// setKeys rewrites the key file that all nodes read.
func (s *worldSite) setKeys(keys ...string) {
	noError(s.w.t, os.WriteFile(s.keyFile(), []byte(strings.Join(keys, "\n")), 0o600))
}

// client returns the client of the first running node, or of the first node if none runs.
func (s *worldSite) client() *api.Client {
	return s.nodes[max(0, slices.IndexFunc(s.nodes, (*simNode).running))].client
}

func (s *worldSite) crash() {
	for _, n := range s.nodes {
		n.crash()
	}
}

func (s *worldSite) stop() (err error) {
	for _, n := range s.nodes {
		err = errors.Join(err, n.stop())
	}
	return err
}

// wipe destroys all disks. The next start is a new installation.
func (s *worldSite) wipe() {
	s.crash()
	for _, n := range s.nodes {
		n.wipe()
	}
	s.formed = false
}

// start starts the nodes that are down. It waits until a cluster has a leader and all its voters.
func (s *worldSite) start() (err error) {
	for _, n := range s.nodes {
		err = errors.Join(err, n.start())
	}
	if err != nil || len(s.nodes) == 1 {
		return err
	}
	ctx := s.w.t.Context()
	if !s.formed {
		if err := s.form(ctx); err != nil {
			return err
		}
		s.formed = true
	}
	return retrySimulated(func() error {
		for _, n := range s.nodes {
			c, err := n.client.Cluster(ctx)
			if err != nil {
				return err
			}
			pending := func(x api.ClusterNode) bool {
				successor := func(y api.ClusterNode) bool { return y.Alive && y.Address == x.Address }
				replaced := x.State == "draining" && slices.ContainsFunc(c.Nodes, successor) // it stays while it has a fenced volume
				return x.State == "joining" || !x.Alive && !replaced
			}
			if c.Health != "working" || slices.ContainsFunc(c.Nodes, pending) {
				return fmt.Errorf("the cluster is not ready at %s: %+v", n.name, c)
			}
		}
		return nil
	})
}

func (s *worldSite) form(ctx context.Context) error {
	first := s.nodes[0].client
	if err := first.InitCluster(ctx); err != nil {
		return err
	}
	for _, n := range s.nodes[1:] {
		if err := retrySimulated(func() error {
			token, err := first.NewToken(ctx, api.NewToken{})
			if err != nil {
				return err
			}
			return n.client.JoinCluster(ctx, api.JoinCluster{Token: token.Token})
		}); err != nil {
			return err
		}
	}
	return nil
}

// retrySimulated calls f until it succeeds, for up to a simulated minute.
func retrySimulated(f func() error) error {
	for began := time.Now(); ; time.Sleep(500 * time.Millisecond) {
		if err := f(); err == nil || time.Since(began) > time.Minute {
			return err
		}
	}
}
