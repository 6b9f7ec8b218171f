package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	simulationSteps   = 60
	recommendedSteps  = 40 // all at one site
	stepsAfterErasure = 10
	longestDelay      = 40 * time.Second // of a purge, or of a mirror's deletions
	longestSeed       = 6 * time.Hour    // of simulated time
)

// TestSimulation runs random commands, faults and mistakes against sites and their buckets, compares
// them with a model, and demands progress once the faults have ended. See TESTING.md.
func TestSimulation(t *testing.T) {
	first, last := testtier.Seeds(t, 4, 12, 3000)
	KeepFilesInMemory(t)
	counts := map[string]int{}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { simulate(t, seed, counts) })
	}
	checkCoverage(t, counts)
}

// simulation is the run of one seed.
type simulation struct {
	t       *testing.T
	world   *SimWorld
	seed    uint64
	rng     *rand.Rand
	began   time.Time
	trace   []string
	counts  map[string]int
	weights map[simTheme]float64
	serial  uint32

	recommended   bool // one cluster with every protection, and ordinary faults only
	watchesAlarms bool // see checkAlarms
	actionBegan   time.Time

	sites      []*modelSite
	buckets    [2]*modelBucket
	volumes    []*modelVolume
	sessions   []*modelSession
	masterKeys []volumelog.MasterKey // the current one first
	firstLevel int                   // the format level at which the sites began
	export     *api.Export

	// Operators tend to go on with the same site and volume.
	lastSite   *modelSite
	lastVolume *modelVolume

	frame [volumelog.MaxFrameBytes]byte
}

// simTheme is a group of actions. Each seed stresses some themes and leaves others out, which
// reaches long sequences within a theme more often than equal weights would.
type simTheme int

const (
	themeData simTheme = iota
	themeSettings
	themeSnapshots
	themeClones
	themeDeletion
	themeTrash
	themeLUNs
	themeMirror
	themeStandby
	themeRestore
	themeCrashes
	themeOutages
	themeRollbacks
	themeCluster
	themeCount
)

// simAction is a command, a fault, or I/O of a host.
type simAction struct {
	name   string // of a command, the ID of its route
	theme  simTheme
	weight func(simTurn) float64
	run    func(simTurn)
}

// simTurn is the subject of an action.
type simTurn struct {
	*simulation
	site *modelSite
	c    *modelCopy // nil in an action on the site

	action string
	ctx    context.Context
	api    *api.Client
}

func siteActions() []simAction {
	return slices.Concat(creationActions(), accessActions(), mirrorActions(), standbyActions(), upkeepActions(), clusterActions(), repairActions(),
		faultActions(), disturbanceActions())
}

func copyActions() []simAction {
	return slices.Concat(volumeActions(), snapshotActions(), deletionActions(), hostActions(), hostNameActions(), transportActions(), importActions())
}

func (s *simulation) run() {
	for theme := range themeCount {
		s.weights[theme] = oneOf(s, 0, 0.3, 1, 3)
	}
	s.weights[themeData], s.weights[themeSettings], s.weights[themeCluster] = 1, oneOf(s, 0.1, 0.1, 1), 1
	s.weights[oneOf(s, themeMirror, themeStandby)] = 2
	s.lastSite = s.sites[0]
	onSites, onCopies := siteActions(), copyActions()
	if s.recommended {
		s.weights[themeStandby], s.weights[themeRestore], s.weights[themeRollbacks] = 0, 0, 0
		onSites = Those(onSites, keepsMirror)
	}
	for range Either(s.recommended, recommendedSteps, simulationSteps) {
		s.step(s.choose(onSites, onCopies))
	}
	if s.weights[themeRollbacks] > 0 && s.eraseRestores() {
		for range stepsAfterErasure {
			s.step(s.choose(onSites, onCopies))
		}
	}
	for _, site := range s.sites {
		for _, n := range site.Nodes {
			if g := n.Gateway(); g != nil {
				s.counts[memoryHits] += g.MemoryHits()
			}
		}
	}
	s.finish()
	s.counts["seeds"]++
}

func (s *simulation) choose(onSites, onCopies []simAction) (action simAction, turn simTurn) {
	var total float64
	offer := func(actions []simAction, t simTurn, share float64) {
		for _, a := range actions {
			if w := share * s.weights[a.theme] * a.weight(t); w > 0 {
				if total += w; s.chance(w / total) {
					action, turn = a, t
				}
			}
		}
	}
	for _, site := range s.sites {
		t := simTurn{simulation: s, site: site}
		if site.down {
			offer([]simAction{{"start", themeData, constantly(3), simTurn.startSite}}, t, 1)
			continue
		}
		offer(onSites, t, 1)
		for _, t.c = range site.copies {
			offer(onCopies, t, Either(t.c.modelVolume == s.lastVolume, 1, 0.6/float64(len(site.copies))))
		}
	}
	return action, turn
}

func (s *simulation) step(a simAction, t simTurn) {
	if s.lastSite = t.site; t.c != nil {
		s.lastVolume = t.c.modelVolume
	}
	awaitWrite, restart := func() {}, func() {}
	if isCommand(a) && a.name != "rollbackVolume" && a.name != "revertVolume" && s.chance(0.2) {
		awaitWrite = t.writeSoon()
	}
	if isCommand(a) && s.chance(0.04*s.weights[themeCrashes]) {
		restart = s.crashSoon(t.site)
	}
	t.perform(a.name, a.run)
	awaitWrite()
	restart()
	s.observe(t.site)
	for _, check := range t.site.afterwards {
		check()
	}
	t.site.afterwards = nil
	time.Sleep(oneOf[time.Duration](s, 0, 0, 10, 100, 500, 2500) * time.Millisecond)
}

// perform runs an action on one of the site's nodes.
func (t simTurn) perform(name string, run func(simTurn)) {
	ctx, cancel := context.WithTimeout(t.t.Context(), CommandTimeout)
	defer cancel()
	t.action, t.ctx, t.api, t.actionBegan = name, ctx, t.client(t.site), time.Now()
	run(t)
}

// as returns the turn for a command that is part of another action.
func (t simTurn) as(action string) simTurn {
	t.action = action
	return t
}

// did traces a command, and reports whether it has succeeded.
func (t simTurn) did(err error, arguments ...any) bool {
	line := t.site.Name + ": " + t.action
	if t.c != nil {
		line += " " + t.c.name
	}
	for _, a := range arguments {
		line += " " + Briefly(a)
	}
	if err != nil {
		line += " FAILED: " + err.Error()
	}
	t.tracef("%s", line)
	return err == nil
}

func (s *simulation) tracef(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	for _, b := range s.buckets {
		line = strings.NewReplacer(b.url, b.name, api.ReadableURLs(b.url), b.name).Replace(line)
	}
	s.world.Tracef("%s", line)
	s.trace = append(s.trace, fmt.Sprintf("%8.3f %s", time.Since(s.began).Seconds(), line))
}

func (s *simulation) failf(format string, args ...any) {
	s.t.Helper()
	s.tracef("the check fails")
	s.t.Fatalf("seed %d: %s", s.seed, fmt.Sprintf(format, args...))
}

func (s *simulation) chance(p float64) bool { return s.rng.Float64() < p }

// newName returns a name that is no prefix of another.
func (s *simulation) newName(kind string) string {
	s.serial++
	return fmt.Sprintf("%s%03d", kind, s.serial)
}

// soon returns a time within a short or a long command.
func (s *simulation) soon() time.Duration {
	return time.Duration(s.rng.IntN(oneOf(s, 30, 300, 1500)*1000)) * time.Microsecond
}

func (s *simulation) delay() time.Duration {
	return oneOf(s, time.Second, 10*time.Second, longestDelay)
}

func oneOf[T any](s *simulation, choices ...T) T { return choices[s.rng.IntN(len(choices))] }

func constantly(weight float64) func(simTurn) float64 {
	return func(simTurn) float64 { return weight }
}

// when makes a weight that depends on the state. Where a command makes no sense, it is a mistake.
func when(sensible func(simTurn) bool, weight, otherwise float64) func(simTurn) float64 {
	return func(t simTurn) float64 { return Either(sensible(t), weight, otherwise) }
}
