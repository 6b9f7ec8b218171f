package simulation

import (
	"encoding/hex"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const clusterEvery = 5 // of the odd seeds

// modelSite is a site, and what the model knows of it.
type modelSite struct {
	*WorldSite
	configured *modelBucket
	copies     []*modelCopy
	arrivals   []*modelArrival
	state      catalog.State // as last seen; it guides the choice of actions
	afterwards []func()      // checks that need the site's state after the current action
	outages    []*modelBucket
	isolated   *SimNode
	faulty     *SimNode // it lacks the buckets, or loses large packets
	worn       *SimNode // its drive is failing
	drained    []string // IDs of the nodes that may be draining
	down       bool
	promoted   time.Time // of its last promotion or rebuild
	lastFault  faultTimes
}

func simulate(t *testing.T, seed uint64, counts map[string]int) {
	RunWorld(t, seed, func(w *SimWorld) {
		w.PrivateExtents = int(seed % 3) // with the default, maps this small are never shared
		w.HotMemoryBytes = 64 << 10      // evicts constantly
		s := &simulation{
			t: w.T, world: w, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), began: time.Now(),
			counts: counts, weights: map[simTheme]float64{}, recommended: seed%2 == 0,
		}
		// The timer also covers the clean-up, in which the gateways stop.
		limit := time.AfterFunc(longestSeed, func() { ReportLivelock(t.Name(), "a step does not end") })
		w.T.Cleanup(func() { limit.Stop() })
		defer s.report()
		defer s.countRoutes()()
		s.build()
		s.run()
	})
}

func (s *simulation) report() {
	alone := os.Getenv("ISERGATE_SEED") != ""
	if s.t.Failed() || alone {
		s.t.Logf("repeat with ISERGATE_LEASE=%s .ci/campaign %d; the steps were:\n%s", os.Getenv("ISERGATE_LEASE"), s.seed, strings.Join(s.trace, "\n"))
	}
	if alone {
		s.t.Logf("the gateways logged:\n%s", s.world.Logs())
		for _, b := range s.buckets {
			s.t.Logf("bucket %s holds:\n%s", b.name, b.describe(s.t.Context()))
		}
	}
}

func (s *simulation) build() {
	for i, name := range []string{"first", "second"} {
		b := s.world.NewBucket(name)
		s.buckets[i] = &modelBucket{index: i, name: name, url: b.URL, shared: b}
	}
	if s.recommended {
		s.buildRecommended()
		return
	}
	if s.chance(0.4) {
		s.masterKeys = []volumelog.MasterKey{{1}}
	}
	level, grace, clustered := oneOf(s, 4, 5, 9), oneOf(s, time.Second, 20*time.Second), s.rng.IntN(2)
	s.firstLevel = level
	s.tracef("format level %d, %d master keys, gc.grace %s", level, len(s.masterKeys), grace)
	for i, name := range []string{"a", "b", "c"} {
		b := Either(i == 0, s.buckets[0], oneOf(s, s.buckets[:]...))
		o := SiteOptions{
			Bucket: b.shared, Nodes: Either(s.seed%clusterEvery == 0 && i == clustered, 3, 1), Level: Either(level == 9, 0, level),
			Keys: s.keyFile(), Configure: func(c *config.Config) { c.GC.Grace, c.GC.KeepTombstones = grace, time.Minute },
		}
		if o.Nodes == 3 && level >= 5 && s.seed%(4*clusterEvery) == clusterEvery {
			o.Configure = func(c *config.Config) { c.GC.Grace, c.Cluster.Witness = grace, c.Name == name+"3" }
			s.tracef("node %s3 is a witness", name)
		}
		s.sites = append(s.sites, &modelSite{WorldSite: s.world.NewSite(name, o), configured: b})
		s.tracef("site %s: %d nodes, bucket %s", name, o.Nodes, b.name)
	}
}

func (s *simulation) keyFile() (lines []string) {
	for _, key := range s.masterKeys {
		lines = append(lines, hex.EncodeToString(key[:]))
	}
	return lines
}

func (s *simulation) distributeKeys() {
	for _, site := range s.sites {
		site.SetKeys(s.keyFile()...)
		for _, n := range Those(site.Nodes, (*SimNode).Running) {
			if err := n.Reload(); n.Running() { // after a crash meanwhile, it reads the keys at its start
				NoError(s.t, err)
			}
		}
	}
}

func (t simTurn) isCluster() bool { return len(t.site.Nodes) > 1 }

func (site *modelSite) working() []*SimNode {
	return Those(site.Nodes, func(n *SimNode) bool { return n.Running() && n != site.isolated && n != site.worn })
}

// impaired reports whether a present fault may keep the site from serving.
func (site *modelSite) impaired() bool {
	return len(site.outages) > 0 || site.faulty != nil || len(site.working()) < len(site.Nodes)
}

func (s *simulation) node(site *modelSite) *SimNode {
	working := site.working()
	return oneOf(s, Either(len(working) > 0, working, site.Nodes)...)
}

// portalNode is node for hosts, which cannot log in to a witness.
func (s *simulation) portalNode(site *modelSite) *SimNode {
	servers := Those(site.working(), func(n *SimNode) bool { return !n.Cfg.Cluster.Witness })
	return oneOf(s, Either(len(servers) > 0, servers, site.Nodes)...)
}

func (s *simulation) client(site *modelSite) *api.Client { return s.node(site).Client }

func (site *modelSite) catalogOf(c *api.Client) catalog.State {
	return site.Nodes[slices.IndexFunc(site.Nodes, func(n *SimNode) bool { return n.Client == c })].Gateway().Parts.Catalog.State()
}

// start brings all of a site's nodes back.
func (s *simulation) start(site *modelSite) {
	site.noteFaults()
	site.mendDrive()
	if site.isolated != nil {
		site.isolated.Isolate(false)
	}
	if err := site.Start(); err != nil {
		s.failf("site %s does not start: %v", site.Name, err)
	}
	site.down, site.isolated = false, nil
}

// destroy loses a site with its disks. It can be started again, empty.
func (s *simulation) destroy(site *modelSite) {
	site.Crash()
	site.Wipe()
	site.endOutages() // a new gateway needs its bucket to start
	for _, c := range site.copies {
		c.unlist()
	}
	site.down, site.state, site.promoted = true, catalog.State{}, time.Time{}
	s.sessions = Those(s.sessions, func(x *modelSession) bool { return x.site != site })
}
