package simulation

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// These steps follow the phase of progress. The seed's number chooses their cases, so that the
// default seeds cover them whatever came before.

// setBackTurn returns a sound volume with a host, in a cluster if there is one.
func (s *simulation) setBackTurn() (t simTurn, x *modelSession) {
	t = simTurn{simulation: s, site: s.sites[0]}
	for _, site := range s.sites {
		if len(site.Nodes) > 1 {
			t.site = site
		}
	}
	sound := func() []*modelCopy {
		s.observe(t.site)
		return Those(t.liveCopies(), func(c *modelCopy) bool {
			return simTurn{simulation: s, site: t.site, c: c}.volumeExcuse() == "" && len(c.content) == 1 && c.listed.Policy.Flush != "object"
		})
	}
	if len(sound()) == 0 {
		t.perform("createVolume", simTurn.createPlainVolume)
	}
	if len(sound()) == 0 && !s.recommended { // a standby creates none
		s.counts["skipped: a set-back: the site has no sound volume"]++
		return t, nil
	}
	t.c = oneOf(s, sound()...)
	t.await("a host attaches", func(t simTurn) error {
		target := t.as("createTarget").createTarget()
		lun, err := t.api.MapLUN(t.ctx, target, api.MapLUN{Volume: t.c.id})
		if err == nil {
			x, err = t.login(api.Mapping{Target: target, LUN: lun.Number}, t.c.modelVolume)
		}
		return err
	})
	return t, x
}

func (t simTurn) createPlainVolume() {
	r := api.CreateVolume{Name: t.newName("v"), SizeBytes: 1 << 20}
	err := ErrorOf(t.api.CreateVolume(t.ctx, r))
	t.expectNew(r.Name, false, modelImages{{}}, err)
	t.did(err, r.Name)
}

// writeBlock returns the stamp of a write that the model does not hear of.
func (t simTurn) writeBlock(x *modelSession, block int) (stamp uint32, err error) {
	t.serial++
	if err = x.session.Reconnect(t.portalNode(t.site)); err == nil {
		defer x.session.Close()
		err = x.disk.Write(int64(block)*ModelBlock, StampedBlock(t.serial), true)
	}
	t.as("write").did(err, block, t.serial)
	return t.serial, err
}

func (t simTurn) writeFirstBlock(x *modelSession) {
	t.await("a write after the backup", func(t simTurn) error {
		stamp, err := t.writeBlock(x, 0)
		t.c.change(err == nil, func(image modelImage) modelImages {
			image[0] = stamp
			return modelImages{image}
		})
		return err
	})
}

func (t simTurn) cutBucket() {
	t.site.outages = append(t.site.outages, t.c.bucket)
	t.site.Link(t.c.bucket.shared).Cut("")
}

// setBackNodes starts one or two nodes of the recommended site from earlier disks, with and without
// the bucket. The other nodes have every write, so none may be lost.
func (s *simulation) setBackNodes() {
	if !s.recommended {
		return
	}
	t, x := s.setBackTurn()
	subset := s.seed/2%6 + 1
	var nodes []*SimNode
	for i, n := range t.site.Nodes {
		if subset>>i&1 != 0 {
			nodes = append(nodes, n)
		}
	}
	for _, outage := range []bool{true, false} {
		t.await("the cluster is redundant", simTurn.canBeSetBack)
		parts := oneOf(s, WholeMachine, JournalDisk)
		restore := t.site.BackUp(parts, nodes...)
		if outage {
			t.cutBucket()
		}
		t.writeFirstBlock(x)
		time.Sleep(5 * time.Second) // writes acknowledged below quorum reach it, and leases are renewed
		s.tracef("%s: the nodes %03b are set back: %s, outage: %t", t.site.Name, subset, parts, outage)
		restore()
		NoError(s.t, t.site.Stop()) // waits for the crashed processes, so that all nodes start together
		s.start(t.site)
		time.Sleep(3 * time.Second)
		t.site.endOutages()
		for _, c := range t.site.copies {
			s.checkCopy(c)
		}
		s.counts[fmt.Sprintf("set back: the nodes %03b, outage: %t", subset, outage)]++
	}
	t.demandCatchUp()
	t.perform("unmapLUN", func(t simTurn) { t.did(t.api.UnmapLUN(t.ctx, x.target, x.lun)) })
	s.observe(t.site)
}

func (t simTurn) canBeSetBack() error {
	if c, err := t.api.Cluster(t.ctx); err != nil || c.RotatingAuthority { // its end shuts out the image's certificate
		return fmt.Errorf("the cluster's authority may be changing: %v", err)
	}
	return t.site.Redundant()
}

// setBackSite starts a whole site from a backup that is older than its bucket. The site must report
// the loss, and neither serve nor upload a mixture. The rebuild that follows owes all that it did.
func (s *simulation) setBackSite() {
	t, x := s.setBackTurn()
	if x == nil {
		return
	}
	t.perform("acknowledgeProblem", func(t simTurn) {
		t.did(t.api.AcknowledgeProblem(t.ctx, string(api.ProblemWritesLost), api.AcknowledgeProblem{}))
	})
	restart := func() {
		t.site.Crash()
		s.start(t.site)
	}
	outage, epochRecurs := s.seed/2%2 == 0, s.seed/4%4 != 3
	restore := t.site.BackUp(WholeMachine, t.site.Nodes...)
	if epochRecurs {
		restart()
	}
	t.writeFirstBlock(x)
	t.await("the write is uploaded", func(t simTurn) error {
		return ErrorOf(t.api.WaitVolume(t.ctx, t.c.id, api.WaitVolume{Level: "object"}))
	})
	s.tracef("%s: all nodes are set back, outage: %t", t.site.Name, outage)
	if restore(); outage {
		t.cutBucket()
	}
	s.start(t.site)
	for i := range Either(outage, 6, 1) { // more records than the bucket is ahead
		if _, err := t.writeBlock(x, 1+i%3); err == nil && !outage {
			s.failf("%s acknowledges a write, although its bucket is reachable and has another history", t.c)
		}
	}
	if outage && s.chance(0.5) {
		restart()
	}
	t.site.endOutages()
	for _, again := range []bool{false, true} {
		if again {
			restart()
		}
		t.await("the loss is reported", func(t simTurn) error { return t.site.ReportsSetBack(t.c.listed.Name) })
	}
	if _, err := t.writeBlock(x, 1); err == nil {
		s.failf("%s acknowledges a write after it has found another history in its bucket", t.c)
	}
	if err := t.restoresFrom(t.c.bucket); err != nil {
		s.failf("after a set-back: %v", err)
	}
	s.checkBuckets()
	s.counts[fmt.Sprintf("set back: a site of %d, outage: %t", len(t.site.Nodes), outage)]++
}
