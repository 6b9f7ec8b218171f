package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// nodes are gateways that make a cluster, with one bucket.
type nodes struct {
	t   testing.TB
	all []*gatewayProcess
	via *gatewayProcess // if set, initiators know this node alone
	// depth is how many operations through has under way.
	depth int
	// rest is how long each worker of through pauses after a write.
	rest time.Duration
	// more waits for so many acknowledged writes more; set by through.
	more func(n uint64)
}

// newCluster starts n gateways, makes a cluster of them by the commands of docs/operate/clustering.md, and a volume that all of them hold.
func newCluster(t *testing.T, n int, prepare ...func(*gatewayProcess)) *nodes {
	c := startNodes(t, "file://"+t.TempDir(), n, nil, prepare...)
	c.create()
	return c
}

// longLease prepares a node of a test that waits for no lease to expire. A busy machine then causes
// no failover that the test does not expect.
func longLease(g *gatewayProcess) {
	if os.Getenv("ISERGATE_LEASE") == "" {
		g.configure(fmt.Sprintf("cluster: {lease: %v}", config.MaxLease))
	}
}

// create makes a volume that all nodes hold.
func (c *nodes) create() {
	c.t.Helper()
	c.all[0].run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	c.inSync("crash", len(c.all))
}

// startNodes starts gateways and makes a cluster of them. If w is set, they reach each other over it. What is to be done before a gateway starts prepare does.
func startNodes(t testing.TB, bucket string, n int, w *network, prepare ...func(*gatewayProcess)) *nodes {
	c := &nodes{t: t, depth: 16}
	for i := range n {
		c.add(bucket, w, prepare...)
		if i == 0 {
			c.all[0].run("cluster", "init")
		} else {
			c.join(c.all[i])
		}
	}
	return c
}

// add starts one more gateway, which is in no cluster yet.
func (c *nodes) add(bucket string, w *network, prepare ...func(*gatewayProcess)) *gatewayProcess {
	listen, portal := freeAddress(c.t), freeAddress(c.t)
	var within []string
	if w != nil {
		listen, portal = w.host(len(c.all))+":3262", w.host(len(c.all))+":3260"
		within = []string{"nsenter", "--net=/run/netns/" + w.namespace(len(c.all))} // "ip netns exec" would keep mounts that are to go
	}
	settings := smallCache
	if w != nil { // these nodes are cut off under load
		settings = roomyCache
	}
	if lease := os.Getenv("ISERGATE_LEASE"); lease != "" {
		settings += "cluster: {lease: " + lease + "}\n"
	}
	g := newGatewayOn(c.t, bucket, settings, "--open", "--cluster-listen", listen)
	g.within = within
	for k, a := range g.args { // the portals of a node stay where they are
		if a == "127.0.0.1:0" {
			g.args[k] = portal
		}
	}
	for _, p := range prepare {
		p(g)
	}
	c.all = append(c.all, g.start())
	return g
}

// join has a gateway join the cluster of the others.
func (c *nodes) join(g *gatewayProcess) {
	c.t.Helper()
	g.run("cluster", "join", strings.TrimSpace(c.all[0].run("cluster", "token")))
}

// until waits for something that has to come.
func (c *nodes) until(what string, is func() bool) {
	c.t.Helper()
	if poll(3*time.Minute, is) {
		return
	}
	for i, g := range c.all {
		if text, err := os.ReadFile(g.dir + "/log"); err == nil {
			c.t.Logf("node %d:\n%s", i+1, text[max(0, len(text)-3000):])
		}
	}
	c.t.Fatalf("this does not happen: %s", what)
}

// servers returns the nodes that are no witnesses.
func (c *nodes) servers() []*gatewayProcess {
	return slices.DeleteFunc(slices.Clone(c.all), func(g *gatewayProcess) bool { return slices.Contains(g.args, "--cluster-witness") })
}

// living returns a node that runs.
func (c *nodes) living() *gatewayProcess {
	for _, g := range c.all {
		if g.cmd != nil {
			return g
		}
	}
	c.t.Fatal("no node runs")
	return nil
}

// inSync waits until n nodes have everything that was acknowledged.
func (c *nodes) inSync(volume string, n int) {
	c.t.Helper()
	c.until(fmt.Sprintf("%d nodes are in sync", n), func() bool {
		synced := 0
		for _, r := range c.living().show(volume).Replicas {
			if r.InSync {
				synced++
			}
		}
		return synced == n
	})
}

// owner waits until a node serves the volume, and returns it.
func (c *nodes) owner(volume string) (owner *gatewayProcess) {
	c.t.Helper()
	c.until("a node serves the volume", func() bool {
		v := c.living().show(volume)
		if v.State != "available" {
			return false
		}
		for _, g := range c.all {
			var s api.Status
			if g.cmd != nil {
				g.get(&s, "/v1/status")
			}
			if s.Node == v.Owner {
				owner = g
				return true
			}
		}
		return false
	})
	return owner
}

// opener opens LUN 0 over all nodes, or over the one that initiators know.
func (c *nodes) opener() oracle.Factory {
	if c.via != nil {
		open := c.via.opener(crashTarget, 0)
		return func(ctx context.Context) (u oracle.Unit, logical uint32, closeUnit func(), err error) {
			err = insist(ctx, func() error {
				u, logical, closeUnit, err = open(ctx)
				return err
			})
			return patient{u}, logical, closeUnit, err
		}
	}
	return func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		var portals []string
		for _, g := range c.servers() {
			portals = append(portals, g.portal)
		}
		m, err := initiator.DialMultipath(ctx, initiator.Options{Portal: portals[0], InitiatorName: "iqn.2026-11.io.isergate:oracle", TargetName: crashTarget}, 0, portals[1:]...)
		if err != nil {
			return nil, 0, nil, err
		}
		return m, m.BlockSize, m.Close, nil
	}
}

// load is what a writer did.
type load struct {
	oracle.Result
	pause time.Duration // the longest time in which no write was acknowledged
}

// through runs the writer over all nodes while something is done to them, and until it goes on after that. None of its operations may fail.
func (c *nodes) through(h *oracle.History, rng *rand.Rand, fault func()) (l load) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 4*time.Minute)
	defer cancel()
	var mu sync.Mutex // guards what follows
	var acked uint64
	last := time.Now()
	count := func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		return acked
	}
	enough, done := make(chan struct{}), make(chan error, 1)
	seed := rng.Uint64()
	go func() {
		var err error
		l.Result, err = oracle.Run(ctx, c.opener(), oracle.Options{
			History: h, Workers: c.depth, Sessions: 2, Seed: seed, Until: enough, MaxBlocks: 8, // so that the dirty budget lasts while the bucket is away
			ZeroShare: 30, UnmapShare: 50, SameShare: 30, FlushShare: 30, ReadShare: 100, FUAShare: 50,
			OnAck: func(uint64) {
				defer time.Sleep(c.rest)
				mu.Lock()
				defer mu.Unlock()
				now := time.Now()
				l.pause, last = max(l.pause, now.Sub(last)), now
				acked++
			},
		})
		done <- err
	}()
	c.more = func(n uint64) {
		for from := count(); count() < from+n; time.Sleep(time.Millisecond) {
			if len(done) > 0 {
				c.t.Fatalf("the writer has ended: %v", <-done)
			}
			for i, g := range c.all {
				if g.cmd != nil && g.cmd.Exited() {
					c.t.Fatalf("node %d has ended by itself", i+1)
				}
			}
		}
	}
	c.more(1 + rng.Uint64N(600))
	fault()
	c.more(100)
	close(enough)
	if err := <-done; err != nil {
		c.t.Fatal(err)
	}
	return l
}
