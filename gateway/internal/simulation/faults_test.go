package simulation

import (
	"slices"
	"strings"
	"time"

	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// firstSlowSeed keeps slow disks, which make a seed long, out of the seeds that every run takes.
const firstSlowSeed = 100

func faultActions() []simAction {
	inUse := func(t simTurn) bool { return t.hasVolumes() || t.follows() }
	hasStandby := func(t simTurn) bool { return t.publishes() && t.othersAre(simTurn.follows) }
	whole := func(t simTurn) bool { // two drained nodes leave the third with the only vote
		return t.isCluster() && len(t.site.working()) == len(t.site.Nodes) && len(t.site.drained) < 2 && t.site.faulty == nil
	}
	return []simAction{
		{"crash and start", themeCrashes, when(inUse, 0.4, 0), func(t simTurn) {
			t.did(nil)
			t.site.Crash()
			t.start(t.site)
		}},
		{"stop and start", themeCrashes, when(inUse, 0.2, 0), func(t simTurn) {
			t.did(t.site.Stop())
			t.start(t.site)
		}},
		{"crash and stay down", themeStandby, when(hasStandby, 0.4, 0), simTurn.stayDown},
		{"lose the site", themeRestore, when(func(t simTurn) bool { return t.hasVolumes() && !t.isCluster() }, 0.15, 0), func(t simTurn) {
			t.did(nil)
			t.destroy(t.site)
		}},
		{"crash a node", themeCluster, when(whole, 0.7, 0), func(t simTurn) {
			i := t.rng.IntN(len(t.site.Nodes))
			t.did(nil, i)
			t.site.Nodes[i].Crash()
		}},
		{"start a node from an earlier disk", themeCluster, when(func(t simTurn) bool { return whole(t) && t.hasVolumes() }, 1, 0), simTurn.revertNode},
		{"isolate a node", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			i := t.rng.IntN(len(t.site.Nodes))
			t.did(nil, i)
			t.site.isolated = t.site.Nodes[i]
			t.site.isolated.Isolate(true)
		}},
		{"cut a node off from the buckets", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			timeout := oneOf(t.simulation, 0, 5*time.Second)
			t.did(nil, t.site.faulty.Name, timeout.String())
			t.site.faulty.LoseBuckets(timeout)
			t.endure("nodes without the buckets")
		}},
		{"lose a node's large packets", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			t.did(nil, t.site.faulty.Name)
			t.site.faulty.Net.LoseLargePackets(true)
			t.endure("links that pass only small messages")
		}},
		{"silence a node's connections", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			t.did(nil, t.site.faulty.Name)
			t.site.faulty.Net.Silence()
			t.endure("silent connections")
		}},
		{"slow every disk", themeCluster, when(func(t simTurn) bool { return whole(t) && t.seed >= firstSlowSeed }, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site) // mending it ends the fault on all nodes
			delay := oneOf(t.simulation, 250*time.Millisecond, time.Second)
			t.did(nil, delay.String())
			t.site.SlowDown(delay)
			t.endure("sites with slow disks")
		}},
		{"kill a node's drive", themeCluster, when(func(t simTurn) bool { return whole(t) && t.seed >= firstSlowSeed }, 0.4, 0), simTurn.killDrive},
		{"thin the link", themeOutages, when(func(t simTurn) bool { return inUse(t) && t.seed >= firstSlowSeed }, 0.3, 0), simTurn.thinLink},
		{"outage", themeOutages, when(inUse, 0.5, 0), simTurn.beginOutage},
		{"lose conditional writes", themeOutages, when(simTurn.mayLoseConditions, 0.1, 0), simTurn.loseConditions},
		{"end the faults", themeData, when(func(t simTurn) bool { return t.site.impaired() }, 4, 0), func(t simTurn) {
			t.did(nil)
			t.site.endOutages()
			t.start(t.site)
		}},
		{"back up the buckets", themeRollbacks, func(t simTurn) float64 {
			return Either(t.hasVolumes(), Either(t.buckets[0].backup == nil, 2, 0.3), 0)
		}, simTurn.backUp},
		{"roll back", themeRollbacks, when(func(t simTurn) bool { return t.hasVolumes() && t.buckets[0].backup != nil }, 0.4, 0), simTurn.rollBackBucket},
		{"lose the newest uploads", themeStandby, when(func(t simTurn) bool { return hasStandby(t) && t.hasVolumes() && t.weights[themeRollbacks] >= 1 }, 0.4, 0), func(t simTurn) {
			t.c = oneOf(t.simulation, t.site.copies...)
			t.as("back up the buckets").backUp()
			t.as("write").write()
			t.as("waitVolume").waitVolume()
			t.rollBack(t.c.bucket, "volumes/")
		}},
	}
}

func (t simTurn) stayDown() {
	t.did(nil)
	t.site.Crash()
	t.site.down = true
}

func (t simTurn) startSite() {
	t.did(nil)
	t.start(t.site)
}

// revertNode puts a node back to before a write, during a power cut.
func (t simTurn) revertNode() {
	t.c = oneOf(t.simulation, t.site.copies...)
	n, parts := t.node(t.site), oneOf(t.simulation, WholeMachine, WholeMachine, JournalDisk, DataDisk)
	if RetrySimulated(t.site.Redundant) != nil {
		return
	}
	if c, err := n.Client.Cluster(t.ctx); err != nil || c.RotatingAuthority { // its end shuts out the image's certificate
		return
	}
	image := n.TakeImage()
	t.as("write").write()
	time.Sleep(oneOf(t.simulation, time.Second, 5*time.Second)) // writes acknowledged below quorum reach it
	if t.did(t.site.Redundant(), n.Name, parts) {
		t.site.Crash()
		n.Revert(image, parts)
		t.start(t.site)
		t.counts["starts from an earlier disk"]++
		_ = RetrySimulated(t.site.Redundant) // the next fault must not be a second one
	}
}

// endure counts a node's fault. Half of the time it goes on at once, so that commands meet the handover.
func (t simTurn) endure(fault string) {
	t.counts[fault]++
	time.Sleep(oneOf(t.simulation, 0, 8*time.Second))
}

// crashSoon cuts a node's power, or kills its process, during the next command, or shortly after it.
func (s *simulation) crashSoon(site *modelSite) (restart func()) {
	n, crashed := s.node(site), make(chan struct{})
	after := s.soon()
	s.tracef("%s: a node will crash in %s", site.Name, after)
	time.AfterFunc(after, func() {
		Either(s.world.Draw("kill", n.Name, after)%2 == 0, n.Kill, n.Crash)()
		close(crashed)
	})
	return func() {
		<-crashed
		s.start(site)
	}
}

func (t simTurn) beginOutage() {
	b := oneOf(t.simulation, t.buckets[:]...)
	t.site.outages = append(t.site.outages, b)
	if link := t.site.Link(b.shared); t.chance(0.25) {
		t.did(nil, b.name, "fails some requests")
		link.Flaky(0.15)
	} else {
		keys := oneOf(t.simulation, "", "", "volumes/", Either(t.publishes(), "site/", ""), Either(t.publishes(), "site/", ""))
		t.did(nil, b.name, keys+"*")
		link.Cut(keys)
	}
}

func (site *modelSite) endOutages() {
	site.noteFaults()
	for _, b := range site.outages {
		site.Link(b.shared).Heal()
	}
	site.Internet.Limit(0)
	if site.faulty != nil {
		site.faulty.Mend()
		for _, n := range site.Nodes {
			n.EverySyncDelay.Store(0)
		}
	}
	site.outages, site.faulty = nil, nil
}

func (t simTurn) backUp() {
	t.did(nil)
	for _, b := range t.buckets {
		b.backup = b.shared.Backup()
	}
}

func (t simTurn) rollBackBucket() {
	t.rollBack(oneOf(t.simulation, t.buckets[:]...), oneOf(t.simulation, "", "volumes/"))
}

// RollBack damages exactly the volumes whose objects change, and their clones.
func (t simTurn) rollBack(b *modelBucket, prefix string) {
	t.checkBuckets()
	changed := strings.Join(b.rollBack(prefix), " ")
	var names []string
	for _, v := range t.volumes { // parents come first
		if strings.Contains(changed, v.id) || v.parent != nil && slices.Contains(names, v.parent.name) {
			v.unfenced = v.unfenced || len(Those(v.copies, func(c *modelCopy) bool { return !c.gone && c.bucket == b })) > 1
			v.rollBack(b)
			names = append(names, v.name)
		}
	}
	t.did(nil, b.name, prefix+"*", "which affects", names)
	t.checkBuckets()
}
