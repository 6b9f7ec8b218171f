package gateway

import (
	"slices"
	"strings"
	"time"
)

// firstSlowSeed keeps slow disks, which make a seed long, out of the seeds that every run takes.
const firstSlowSeed = 100

func faultActions() []simAction {
	inUse := func(t simTurn) bool { return t.hasVolumes() || t.follows() }
	hasStandby := func(t simTurn) bool { return t.publishes() && t.othersAre(simTurn.follows) }
	whole := func(t simTurn) bool { // two drained nodes leave the third with the only vote
		return t.isCluster() && len(t.site.working()) == len(t.site.nodes) && len(t.site.drained) < 2 && t.site.faulty == nil
	}
	return []simAction{
		{"crash and start", themeCrashes, when(inUse, 0.4, 0), func(t simTurn) {
			t.did(nil)
			t.site.crash()
			t.start(t.site)
		}},
		{"stop and start", themeCrashes, when(inUse, 0.2, 0), func(t simTurn) {
			t.did(t.site.stop())
			t.start(t.site)
		}},
		{"crash and stay down", themeStandby, when(hasStandby, 0.4, 0), simTurn.stayDown},
		{"lose the site", themeRestore, when(func(t simTurn) bool { return t.hasVolumes() && !t.isCluster() }, 0.15, 0), func(t simTurn) {
			t.did(nil)
			t.destroy(t.site)
		}},
		{"crash a node", themeCluster, when(whole, 0.7, 0), func(t simTurn) {
			i := t.rng.IntN(len(t.site.nodes))
			t.did(nil, i)
			t.site.nodes[i].crash()
		}},
		{"start a node from an earlier disk", themeCluster, when(func(t simTurn) bool { return whole(t) && t.hasVolumes() }, 1, 0), simTurn.revertNode},
		{"isolate a node", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			i := t.rng.IntN(len(t.site.nodes))
			t.did(nil, i)
			t.site.isolated = t.site.nodes[i]
			t.site.isolated.isolate(true)
		}},
		{"cut a node off from the buckets", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			timeout := oneOf(t.simulation, 0, 5*time.Second)
			t.did(nil, t.site.faulty.name, timeout.String())
			t.site.faulty.loseBuckets(timeout)
			t.endure("nodes without the buckets")
		}},
		{"lose a node's large packets", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			t.did(nil, t.site.faulty.name)
			t.site.faulty.net.LoseLargePackets(true)
			t.endure("links that pass only small messages")
		}},
		{"silence a node's connections", themeCluster, when(whole, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site)
			t.did(nil, t.site.faulty.name)
			t.site.faulty.net.Silence()
			t.endure("silent connections")
		}},
		{"slow every disk", themeCluster, when(func(t simTurn) bool { return whole(t) && t.seed >= firstSlowSeed }, 0.4, 0), func(t simTurn) {
			t.site.faulty = t.node(t.site) // mending it ends the fault on all nodes
			delay := oneOf(t.simulation, 250*time.Millisecond, time.Second)
			t.did(nil, delay.String())
			t.site.slowDown(delay)
			t.endure("sites with slow disks")
		}},
		{"outage", themeOutages, when(inUse, 0.5, 0), simTurn.beginOutage},
		{"end the faults", themeData, when(func(t simTurn) bool { return t.site.impaired() }, 4, 0), func(t simTurn) {
			t.did(nil)
			t.site.endOutages()
			t.start(t.site)
		}},
		{"back up the buckets", themeRollbacks, func(t simTurn) float64 {
			return either(t.hasVolumes(), either(t.buckets[0].backup == nil, 2, 0.3), 0)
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
	t.site.crash()
	t.site.down = true
}

func (t simTurn) startSite() {
	t.did(nil)
	t.start(t.site)
}

// revertNode puts a node back to before a write, during a power cut.
func (t simTurn) revertNode() {
	t.c = oneOf(t.simulation, t.site.copies...)
	n, parts := t.node(t.site), oneOf(t.simulation, wholeMachine, wholeMachine, journalDisk, dataDisk)
	if retrySimulated(t.site.redundant) != nil {
		return
	}
	if c, err := n.client.Cluster(t.ctx); err != nil || c.RotatingAuthority { // its end shuts out the image's certificate
		return
	}
	image := n.takeImage()
	t.as("write").write()
	time.Sleep(oneOf(t.simulation, time.Second, 5*time.Second)) // writes acknowledged below quorum reach it
	if t.did(t.site.redundant(), n.name, parts) {
		t.site.crash()
		n.revert(image, parts)
		t.start(t.site)
		t.counts["starts from an earlier disk"]++
		_ = retrySimulated(t.site.redundant) // the next fault must not be a second one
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
	s.tracef("%s: a node will crash in %s", site.name, after)
	time.AfterFunc(after, func() {
		either(s.world.draw("kill", n.name, after)%2 == 0, n.kill, n.crash)()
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
	if link := t.site.link(b.shared); t.chance(0.25) {
		t.did(nil, b.name, "fails some requests")
		link.flaky(0.15)
	} else {
		keys := oneOf(t.simulation, "", "", "volumes/", either(t.publishes(), "site/", ""), either(t.publishes(), "site/", ""))
		t.did(nil, b.name, keys+"*")
		link.cut(keys)
	}
}

func (site *modelSite) endOutages() {
	for _, b := range site.outages {
		site.link(b.shared).heal()
	}
	if site.faulty != nil {
		site.faulty.mend()
		for _, n := range site.nodes {
			n.everySyncDelay.Store(0)
		}
	}
	site.outages, site.faulty = nil, nil
}

func (t simTurn) backUp() {
	t.did(nil)
	for _, b := range t.buckets {
		b.backup = b.shared.backup()
	}
}

func (t simTurn) rollBackBucket() {
	t.rollBack(oneOf(t.simulation, t.buckets[:]...), oneOf(t.simulation, "", "volumes/"))
}

// rollBack damages exactly the volumes whose objects change, and their clones.
func (t simTurn) rollBack(b *modelBucket, prefix string) {
	t.checkBuckets()
	changed := strings.Join(b.rollBack(prefix), " ")
	var names []string
	for _, v := range t.volumes { // parents come first
		if strings.Contains(changed, v.id) || v.parent != nil && slices.Contains(names, v.parent.name) {
			v.unfenced = v.unfenced || len(those(v.copies, func(c *modelCopy) bool { return !c.gone && c.bucket == b })) > 1
			v.rollBack(b)
			names = append(names, v.name)
		}
	}
	t.did(nil, b.name, prefix+"*", "which affects", names)
	t.checkBuckets()
}
