package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A disturbance is an ordinary fault that meets the recommended site while it is calm and hosts write.
type disturbance struct {
	name string
	run  func(*hostLoad)
}

var disturbances = []disturbance{
	{"a node dies", func(l *hostLoad) { l.killNode(l.victim(), afterDeath) }},
	{"the nodes stop one by one", func(l *hostLoad) { l.stagger(func(n *SimNode) { l.did(n.Stop(), n.Name, "has stopped") }) }},
	{"a disk stalls", (*hostLoad).stallDisk},
	{"a link flaps", (*hostLoad).flapLink},
	{"a disk is slow", (*hostLoad).slowDisk},
	{"a process pauses", (*hostLoad).pauseProcess},
	{"the nodes lose power one by one", func(l *hostLoad) { l.stagger(l.cutPower) }},
	{"disks are copied over a thin link", (*hostLoad).copyOverThinLink},
	{"a drive dies", (*hostLoad).loseDrive},
	{"sectors become unreadable", (*hostLoad).breakSectors},
	{"a drive reads slowly", (*hostLoad).slowReads},
	{storeHangs, (*hostLoad).hangStore},
}

// pauseBound limits the time in which a volume takes no write. Each includes writePeriod.
type pauseBound struct {
	after string
	limit func(lease time.Duration) time.Duration
}

// leaseAnd returns the time that a lease takes to expire, and some more.
func leaseAnd(more time.Duration) func(time.Duration) time.Duration {
	return func(lease time.Duration) time.Duration { return lease*9/8 + more }
}

var (
	afterDeath     = pauseBound{"a node's death", leaseAnd(2 * time.Second)}
	afterPause     = pauseBound{"a paused process", leaseAnd(2 * time.Second)}
	afterSlowDisk  = pauseBound{"a slow disk", leaseAnd(6 * time.Second)}
	afterFlapping  = pauseBound{"a flapping link", leaseAnd(6 * time.Second)}
	afterRestart   = pauseBound{"the start of a majority", leaseAnd(6 * time.Second)}
	afterSlowDeath = pauseBound{"a death that follows a slow disk", func(lease time.Duration) time.Duration {
		return max(6*time.Second, afterDeath.limit(lease))
	}}
)

// disturbanceActions are for seeds from firstSlowSeed on. Every seed also has lastDisturbances.
func disturbanceActions() (actions []simAction) {
	possible := func(t simTurn) bool {
		return t.recommended && t.seed >= firstSlowSeed && len(t.liveCopies()) > 0 && !t.site.impaired() && len(t.site.drained) == 0
	}
	for _, d := range disturbances {
		actions = append(actions, simAction{d.name, themeCluster, when(possible, 0.2, 0), func(t simTurn) {
			err := t.resumeNodes()
			for range 5 { // an earlier fault may have just ended
				time.Sleep(2 * time.Second)
				t.observe(t.site)
				err = t.isCalm()
				if err == nil {
					break
				}
			}
			if t.did(err) {
				t.disturb(d)
			}
		}})
	}
	return actions
}

// lastDisturbances follow the phase of progress. The seed's number chooses them, so that the six default
// seeds of the recommended site cover all.
func (s *simulation) lastDisturbances() {
	const turns = 6
	for i := int(s.seed / 2 % turns); s.recommended && i < len(disturbances); i += turns {
		simTurn{simulation: s, site: s.sites[0]}.outlast(disturbances[i])
	}
}

// outlast demands that the site recovers from a disturbance.
func (t simTurn) outlast(d disturbance) {
	if len(t.liveCopies()) == 0 {
		t.perform("createVolume", simTurn.createPlainVolume)
	}
	t.await("the cluster is calm", simTurn.isCalm)
	t.perform(d.name, func(t simTurn) {
		if !t.disturb(d) {
			t.failf("no volume takes a host's write")
		}
	})
	t.demandCatchUp()
	t.demandOfEach("a volume has all its replicas", simTurn.volumeExcuse, simTurn.hasAllReplicas)
	t.demandHealth()
}

// isCalm returns an error if the next fault would be a second one.
func (t simTurn) isCalm() error {
	cluster, err := t.api.Cluster(t.ctx)
	for _, n := range cluster.Nodes {
		if n.Condition != api.NodeUp || n.Unfit != nil || !n.Voter {
			err = errors.Join(err, fmt.Errorf("node %s is not fully in service: %s", n.Name, Briefly(n)))
		}
	}
	for _, t.c = range t.liveCopies() {
		if t.c.listed.State == "available" {
			err = errors.Join(err, t.hasAllReplicas())
		}
	}
	return errors.Join(err, t.site.Redundant())
}

// disturb reports whether hosts could write, and so whether the fault took place.
func (t simTurn) disturb(d disturbance) bool {
	t.site.Internet.Limit(0)
	l := t.startLoad()
	defer l.stop()
	if len(l.volumes) == 0 {
		return false
	}
	time.Sleep(time.Second + l.upTo(t.lease())) // any point between two renewals
	l.forgetPauses()
	for _, v := range l.volumes {
		v.allowed = 0
	}
	began := time.Now()
	d.run(l)
	if d.name != storeHangs {
		l.checkNoStallSince(began)
	}
	t.site.noteNodeFault()
	t.counts["disturbances: "+d.name]++
	return true
}

func (s *simulation) upTo(limit time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(limit.Milliseconds())) * time.Millisecond
}

// victim returns the leader, the owner of a loaded volume, or any node.
func (l *hostLoad) victim() *SimNode {
	nodes, owner := l.site.Nodes, oneOf(l.simulation, l.volumes...).listed.OwnerName
	leader := nodes[0].Gateway().Parts.Member.Raft.Status().Leader
	leads := Those(nodes, func(n *SimNode) bool { return n.ID() == leader })
	owns := Those(nodes, func(n *SimNode) bool { return n.Name == owner })
	n := oneOf(l.simulation, slices.Concat(leads, leads, owns, owns, nodes)...)
	l.tracef("%s: the victim is %s, leader: %t, witness: %t", l.site.Name, n.Name, n.ID() == leader, n.Cfg.Cluster.Witness)
	return n
}

func (l *hostLoad) cutPower(n *SimNode) {
	n.Crash()
	l.did(nil, n.Name, "is off")
}

// killNode ends a node's process, cuts its power, or does so without a sign to its peers.
func (l *hostLoad) killNode(n *SimNode, b pauseBound) {
	how := oneOf(l.simulation, "is killed", "loses power", "goes silent")
	l.did(nil, n.Name, how)
	n.Net.Freeze(how == "goes silent")
	defer n.Net.Freeze(false)
	Either(how == "is killed", n.Kill, n.Crash)()
	n.EverySyncDelay.Store(0)
	time.Sleep(l.lease() + 2*time.Second) // the takeover may interrupt the other volumes too
	l.checkPauses(b)
	n.Net.Freeze(false)
	l.start(l.site)
}

// stagger stops the whole site, as a UPS does, and starts it again. Often the node with the newest
// journal returns last.
func (l *hostLoad) stagger(stop func(*SimNode)) {
	nodes := slices.Clone(l.site.Nodes)
	shuffle := func() { l.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] }) }
	shuffle()
	for _, n := range nodes {
		stop(n)
		time.Sleep(oneOf(l.simulation, l.upTo(l.lease()), 3*time.Second))
	}
	if l.chance(0.3) {
		shuffle()
	}
	start := func(n *SimNode) {
		NoError(l.t, n.Start())
		l.did(nil, n.Name, "has started")
	}
	start(nodes[0])
	time.Sleep(oneOf(l.simulation, l.upTo(2*time.Second), 5*time.Second))
	start(nodes[1])
	l.forgetPauses()
	if l.chance(0.7) { // two nodes must serve without the third
		l.checkPauses(afterRestart)
	}
	time.Sleep(l.upTo(2 * time.Second))
	start(nodes[2])
	l.checkPauses(afterRestart)
	l.start(l.site)
}

// stallDisk stalls one disk, or all, for a moment. A node dies soon afterwards.
func (l *hostLoad) stallDisk() {
	stalled, length := []*SimNode{l.victim()}, oneOf(l.simulation, 300*time.Millisecond, 1500*time.Millisecond, 3*time.Second)
	if l.chance(0.25) {
		stalled = l.site.Nodes
	}
	for _, n := range stalled {
		l.did(nil, n.Name, length.String())
		n.Stall(length)
	}
	time.Sleep(length)
	l.checkPauses(afterSlowDisk)
	time.Sleep(l.upTo(4 * time.Second))
	l.killNode(l.victim(), afterSlowDeath)
}

// slowDisk slows the syncs of one node for seconds. Then that node dies, or its disk recovers and any
// node dies.
func (l *hostLoad) slowDisk() {
	n, delay := l.victim(), oneOf(l.simulation, 100*time.Millisecond, 400*time.Millisecond, 900*time.Millisecond)
	l.did(nil, n.Name, delay.String())
	n.SlowDown(delay)
	defer n.EverySyncDelay.Store(0)
	time.Sleep(2*time.Second + l.upTo(8*time.Second))
	l.checkPauses(afterSlowDisk)
	if l.chance(0.4) {
		n.SlowDown(0)
		l.did(nil, n.Name, "has recovered")
		time.Sleep(delay + l.upTo(4*time.Second))
		n = l.victim()
	}
	l.killNode(n, afterSlowDeath)
}

// pauseProcess ends the pause before the lease does, at about that time, or after the failover.
func (l *hostLoad) pauseProcess() {
	n, length := l.victim(), l.upTo(2*l.lease())+oneOf(l.simulation, 0, 0, 4*time.Second)
	l.did(nil, n.Name, length.String())
	n.Pause(length)
	time.Sleep(3 * time.Second) // its return may disturb the others
	l.checkPauses(afterPause)
}

// flapLink keeps interrupting a node's connections with its peers, which stall or are reset.
func (l *hostLoad) flapLink() {
	n, resets := l.victim(), l.chance(0.3)
	cut := Either(resets, n.Net.Isolate, n.Net.Freeze)
	down, up := l.lease()/4+l.upTo(3*l.lease()/2), l.lease()/4+l.upTo(2*l.lease())
	l.did(nil, n.Name, "down", down.String(), "up", up.String(), "resets", resets)
	for began := time.Now(); time.Since(began) < 12*time.Second; {
		cut(true)
		time.Sleep(down)
		cut(false)
		time.Sleep(up)
	}
	l.checkPauses(afterFlapping)
}
