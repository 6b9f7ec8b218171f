package gateway

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

// earlyAckSite is a cluster whose volumes can acknowledge writes below quorum.
type earlyAckSite struct {
	placedSite
	disks   []*simDisk
	content byte
}

// newEarlyAckSite makes a node for each letter of zones. The one in zone w is a witness.
func newEarlyAckSite(w *simWorld, zones string) *earlyAckSite {
	t := w.t
	s := &earlyAckSite{content: 'a'}
	s.worldSite = w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: len(zones), configure: func(c *config.Config) {
		c.Cluster.Zone = string(zones[c.Name[1]-'1'])
		c.Cluster.Witness = c.Cluster.Zone == "w"
	}})
	requests := []api.CreateVolume{{Ack: "local", Flush: "local"}, {Ack: "memory", Flush: "local"}, {Ack: "quorum", OnUnmet: "degrade"}}
	for lun, r := range requests {
		r.Name, r.SizeBytes, r.Target, r.LUN = fmt.Sprint("v", lun), 1<<20, iqn, &lun
		noError(t, errorOf(s.client().CreateVolume(t.Context(), r)))
	}
	session, err := w.newHost(initiator).login(s.nodes[0], iqn)
	noError(t, err)
	for lun := range requests {
		d, err := session.attach(lun)
		noError(t, err)
		s.disks = append(s.disks, d)
	}
	s.awaitHealthy()
	return s
}

func (s *earlyAckSite) awaitHealthy() {
	s.w.t.Helper()
	s.await("all replicas are in sync, and no problem is open", func() bool {
		expected := strings.NewReplacer("notice weak_policy;", "")
		return s.state().Redundancy() == meta.Redundancy{Volumes: len(s.disks)} && expected.Replace(s.problems()) == ""
	})
}

// server returns a running node that serves hosts.
func (s *earlyAckSite) server() *simNode {
	return s.nodes[slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.running() && !n.cfg.Cluster.Witness })]
}

func (s *earlyAckSite) write() {
	s.w.t.Helper()
	s.content++
	noError(s.w.t, s.disks[0].session.reconnect(s.server()))
	for _, d := range s.disks {
		d.mustFill(s.content)
	}
}

// mustBeWhole checks the data and the first flush of each volume.
func (s *earlyAckSite) mustBeWhole(after string) {
	s.w.t.Helper()
	s.awaitServed()
	for lun, d := range s.disks {
		d.mustHoldAt(s.server(), s.content)
		if err := d.flush(); err != nil {
			s.w.t.Fatalf("after %s, the first flush of v%d fails: %v\n%s", after, lun, err, s.w.logs())
		}
	}
}

// mustReportLoss checks that the first flush of each volume fails.
func (s *earlyAckSite) mustReportLoss() {
	s.w.t.Helper()
	s.awaitServed()
	for lun, d := range s.disks {
		err := d.flush()
		if status, ok := errors.AsType[*iscsiclient.StatusError](err); !ok || !status.Sense.Is(4, 0x0c, 2) {
			s.w.t.Fatalf("the first flush of v%d returns %v, want a reported loss\n%s", lun, err, s.w.logs())
		}
	}
}

func (s *earlyAckSite) awaitServed() {
	s.w.t.Helper()
	s.await("the volumes are served", func() bool {
		return s.disks[0].session.reconnect(s.server()) == nil &&
			!slices.ContainsFunc(s.disks, func(d *simDisk) bool { return errorOf(d.read(0, 512)) != nil })
	})
}

func (s *earlyAckSite) each(do func(*simNode) error, nodes ...int) {
	s.w.t.Helper()
	for _, i := range nodes {
		noError(s.w.t, do(s.nodes[i]))
	}
}

// ownAll moves all volumes to a node.
func (s *earlyAckSite) ownAll(node int) {
	for lun := range s.disks {
		move := api.MoveVolume{Node: s.nodes[node].cfg.Cluster.Listen, TimeoutSeconds: 60}
		noError(s.w.t, s.client().MoveVolume(s.w.t.Context(), fmt.Sprint("v", lun), move))
	}
}

func TestOrderlyStopReportsNoLoss(t *testing.T) {
	for _, zones := range []string{"abc", "abw"} {
		t.Run(zones, func(t *testing.T) {
			if zones != "abc" {
				testtier.System.Only(t)
			}
			runWorld(t, 1, func(w *simWorld) {
				s := newEarlyAckSite(w, zones)
				for _, c := range []struct {
					owner, late int // late starts when the others serve
					order       []int
					gap         time.Duration // between the signals; 0: each stop is awaited
					drain       bool
				}{
					{owner: 0, order: []int{0, 2, 1}, late: 1, drain: true},
					{owner: 0, order: []int{0, 1, 2}, late: 2},
					{owner: 1, order: []int{2, 0, 1}, late: 1, gap: 5 * time.Second},
					{owner: 0, order: []int{0, 1, 2}, late: 1, gap: time.Nanosecond},
					{owner: 0, order: []int{2, 1, 0}, late: 0, gap: time.Millisecond},
				} {
					s.ownAll(c.owner)
					s.write()
					if c.drain {
						s.each(func(n *simNode) error { return n.client.Drain(w.t.Context()) }, c.order...)
					}
					s.stopInOrder(c.order, c.gap)
					s.each((*simNode).start, (c.late+1)%3, (c.late+2)%3)
					s.mustBeWhole(fmt.Sprintf("%+v", c))
					noError(w.t, s.start())
					s.awaitHealthy()
				}
			})
		})
	}
}

func (s *earlyAckSite) stopInOrder(order []int, gap time.Duration) {
	if gap == 0 {
		s.each((*simNode).stop, order...)
		return
	}
	var stops sync.WaitGroup
	for _, i := range order {
		stops.Go(func() {
			if err := s.nodes[i].stop(); err != nil {
				s.w.t.Error(err)
			}
		})
		time.Sleep(gap)
	}
	stops.Wait()
}

// In each case the first node has acknowledged writes that its successor may lack.
func TestLossAroundOrderlyStopIsReported(t *testing.T) {
	crash := func(n *simNode) error { n.crash(); return nil }
	for name, fault := range map[string]func(s *earlyAckSite){
		"the owner crashes during the stop": func(s *earlyAckSite) {
			s.each((*simNode).stop, 2)
			s.write()
			s.each(crash, 0)
			s.each((*simNode).stop, 1)
		},
		"the owner stops, returns, writes and crashes": func(s *earlyAckSite) {
			s.each((*simNode).stop, 2, 1, 0)
			noError(s.w.t, s.start())
			s.awaitHealthy()
			s.ownAll(0)
			s.write()
			s.crash()
		},
		"the owner resumes when the quorum returns, writes and crashes": func(s *earlyAckSite) {
			s.each((*simNode).stop, 2, 1)
			s.each((*simNode).start, 1)
			s.awaitServed()
			s.write()
			s.crash()
		},
		"the successor lacks the last records": func(s *earlyAckSite) {
			s.each((*simNode).stop, 2)
			s.nodes[1].isolate(true)
			s.disks[0].mustFill('z')
			s.each((*simNode).stop, 0, 1)
			s.nodes[1].isolate(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				s := newEarlyAckSite(w, "abc")
				s.ownAll(0)
				s.write()
				fault(s)
				s.each((*simNode).start, 1, 2)
				s.mustReportLoss()
			})
		})
	}
}
