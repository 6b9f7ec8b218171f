package testsite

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

// SimWorld holds sites, buckets and hosts in one synctest bubble. The gateways are real and run all
// their background work. Their network, buckets, journal disks and map stores are in memory.
type SimWorld struct {
	// DeniesKey, if set, is asked before each request to a bucket. The ID of a node's own key is "".
	DeniesKey atomic.Pointer[func(id string, at SimStore, op objectstore.Op) bool]

	T              *testing.T
	Seed           uint64
	PrivateExtents int   // cache.Options.PrivateMapExtents of its nodes
	HotMemoryBytes int64 // cache.Options.HotMemoryBytes of its nodes
	Began          time.Time
	Net            *simnet.Network
	sites          []*WorldSite
	buckets        sync.Map // *SimBucket by URL
	aliases        int      // buckets that LinkTo has made

	// OnAPI sees each request that a node has answered on its API socket.
	OnAPI func(n *SimNode, method, path string, status int)

	traced, logged simText
}

// RunWorld runs a test in a new world. It seeds the whole process, so t must not be parallel.
func RunWorld(t *testing.T, seed uint64, test func(w *SimWorld)) {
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

// newWorld makes a world in the caller's bubble. Hosts and replay need RunWorld instead.
func newWorld(t *testing.T, seed uint64) *SimWorld {
	testtier.SlowUnderRace(t)
	return &SimWorld{T: t, Seed: seed, Began: time.Now(), Net: simnet.New(t)}
}

func (w *SimWorld) Draw(parts ...any) uint64 { return replay.Draw(w.Seed, parts...) }

func (w *SimWorld) Tracef(format string, args ...any) {
	fmt.Fprintf(&w.traced, "%.6f %s\n", time.Since(w.Began).Seconds(), fmt.Sprintf(format, args...))
}

// trace lists the bucket and API requests, starts, crashes and calls of tracef, with their times.
func (w *SimWorld) trace() string { return w.traced.String() }

// Logs returns the logs of all gateways.
func (w *SimWorld) Logs() string { return w.logged.String() }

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

type SiteOptions struct {
	Bucket    *SimBucket
	Nodes     int      // more than one form a cluster
	Level     int      // format level of the installation; 0 is the newest
	Keys      []string // master keys in hexadecimal
	Init      bool     // the nodes have the settings that "isergate init" writes, except for sizes
	Configure func(*config.Config)
}

// WorldSite is a standalone node or a cluster.
type WorldSite struct {
	W        *SimWorld
	Name     string
	dir      string
	Options  SiteOptions
	Nodes    []*SimNode
	Internet Internet
	links    sync.Map // *SimLink by *SimBucket
	formed   bool     // the nodes have been made a cluster
}

// NewSite installs and starts a site.
func (w *SimWorld) NewSite(name string, o SiteOptions) *WorldSite {
	s := &WorldSite{W: w, Name: name, dir: w.T.TempDir(), Options: o, Internet: newInternet()}
	w.sites = append(w.sites, s)
	s.SetKeys(o.Keys...)
	for range cmp.Or(o.Nodes, 1) {
		s.AddNode()
	}
	if err := s.Start(); err != nil {
		w.T.Fatalf("site %s: %v\n%s", name, err, w.Logs())
	}
	return s
}

func (s *WorldSite) keyFile() string { return filepath.Join(s.dir, "keys") }

// SetKeys rewrites the key file that all nodes read.
func (s *WorldSite) SetKeys(keys ...string) {
	NoError(s.W.T, os.WriteFile(s.keyFile(), []byte(strings.Join(keys, "\n")), 0o600))
}

// Client returns the client of the first running node, or of the first node if none runs.
func (s *WorldSite) Client() *api.Client {
	return s.Nodes[max(0, slices.IndexFunc(s.Nodes, (*SimNode).Running))].Client
}

func (s *WorldSite) Crash() {
	for _, n := range s.Nodes {
		n.Crash()
	}
}

func (s *WorldSite) Stop() (err error) {
	for _, n := range s.Nodes {
		err = errors.Join(err, n.Stop())
	}
	return err
}

// Wipe destroys all disks. The next start is a new installation.
func (s *WorldSite) Wipe() {
	s.Crash()
	for _, n := range s.Nodes {
		n.Wipe()
	}
	s.formed = false
}

// Start starts the nodes that are down. It waits until a cluster has a leader and all its voters.
func (s *WorldSite) Start() (err error) {
	for _, n := range s.Nodes {
		err = errors.Join(err, n.Start())
	}
	if err != nil || len(s.Nodes) == 1 {
		return err
	}
	ctx := s.W.T.Context()
	if !s.formed {
		if err := s.Form(ctx); err != nil {
			return err
		}
		s.formed = true
	}
	return RetrySimulated(func() error {
		for _, n := range s.Nodes {
			c, err := n.Client.Cluster(ctx)
			if err != nil {
				return err
			}
			pending := func(x api.ClusterNode) bool {
				successor := func(y api.ClusterNode) bool { return y.Alive && y.Address == x.Address }
				replaced := x.State == "draining" && slices.ContainsFunc(c.Nodes, successor) // it stays while it has a fenced volume
				return x.State == "joining" || !x.Alive && !replaced
			}
			if c.Health != "working" || slices.ContainsFunc(c.Nodes, pending) {
				return fmt.Errorf("the cluster is not ready at %s: %+v", n.Name, c)
			}
		}
		return nil
	})
}

func (s *WorldSite) Form(ctx context.Context) error {
	first := s.Nodes[0].Client
	if err := first.InitCluster(ctx); err != nil {
		return err
	}
	for _, n := range s.Nodes[1:] {
		if err := RetrySimulated(func() error {
			token, err := first.NewToken(ctx, api.NewToken{})
			if err != nil {
				return err
			}
			return n.Client.JoinCluster(ctx, api.JoinCluster{Token: token.Token})
		}); err != nil {
			return err
		}
	}
	return nil
}

// RetrySimulated calls f until it succeeds, for up to a simulated minute.
func RetrySimulated(f func() error) error {
	for began := time.Now(); ; time.Sleep(500 * time.Millisecond) {
		if err := f(); err == nil || time.Since(began) > time.Minute {
			return err
		}
	}
}
