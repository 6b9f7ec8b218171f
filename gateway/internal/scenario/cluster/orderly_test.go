package cluster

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

// earlyAckSite is a cluster whose volumes can acknowledge writes below quorum.
type earlyAckSite struct {
	PlacedSite
	disks   []*SimDisk
	content byte
}

// newEarlyAckSite makes a node for each letter of zones. The one in zone w is a witness.
func newEarlyAckSite(w *SimWorld, zones string) *earlyAckSite {
	t := w.T
	s := &earlyAckSite{content: 'a'}
	s.WorldSite = w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: len(zones), Configure: func(c *config.Config) {
		c.Cluster.Zone = string(zones[c.Name[1]-'1'])
		c.Cluster.Witness = c.Cluster.Zone == "w"
	}})
	requests := []api.CreateVolume{{Ack: "local", Flush: "local"}, {Ack: "memory", Flush: "local"}, {Ack: "quorum", OnUnmet: "degrade"}}
	for lun, r := range requests {
		r.Name, r.SizeBytes, r.Target, r.LUN = fmt.Sprint("v", lun), 1<<20, IQN, &lun
		NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), r)))
	}
	session, err := w.NewHost(Initiator).Login(s.Nodes[0], IQN)
	NoError(t, err)
	for lun := range requests {
		d, err := session.Attach(lun)
		NoError(t, err)
		s.disks = append(s.disks, d)
	}
	s.awaitHealthy()
	return s
}

func (s *earlyAckSite) awaitHealthy() {
	s.W.T.Helper()
	s.Await("all replicas are in sync, and no problem is open", func() bool {
		expected := strings.NewReplacer("notice weak_policy;", "")
		return s.State().Redundancy() == meta.Redundancy{Volumes: len(s.disks)} && expected.Replace(s.Problems()) == ""
	})
}

// server returns a running node that serves hosts.
func (s *earlyAckSite) server() *SimNode {
	return s.Nodes[slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Running() && !n.Cfg.Cluster.Witness })]
}

func (s *earlyAckSite) write() {
	s.W.T.Helper()
	s.content++
	NoError(s.W.T, s.disks[0].Session.Reconnect(s.server()))
	for _, d := range s.disks {
		d.MustFill(s.content)
	}
}

// mustBeWhole checks the data and the first flush of each volume.
func (s *earlyAckSite) mustBeWhole(after string) {
	s.W.T.Helper()
	s.awaitServed()
	for lun, d := range s.disks {
		d.MustHoldAt(s.server(), s.content)
		if err := d.Flush(); err != nil {
			s.W.T.Fatalf("after %s, the first flush of v%d fails: %v\n%s", after, lun, err, s.W.Logs())
		}
	}
}

// mustReportLoss checks that the first flush of each volume fails.
func (s *earlyAckSite) mustReportLoss() {
	s.W.T.Helper()
	s.awaitServed()
	for lun, d := range s.disks {
		err := d.Flush()
		if status, ok := errors.AsType[*iscsiclient.StatusError](err); !ok || !status.Sense.Is(4, 0x0c, 2) {
			s.W.T.Fatalf("the first flush of v%d returns %v, want a reported loss\n%s", lun, err, s.W.Logs())
		}
	}
}

func (s *earlyAckSite) awaitServed() {
	s.W.T.Helper()
	s.Await("the volumes are served", func() bool {
		return s.disks[0].Session.Reconnect(s.server()) == nil &&
			!slices.ContainsFunc(s.disks, func(d *SimDisk) bool { return ErrorOf(d.Read(0, 512)) != nil })
	})
}

func (s *earlyAckSite) each(do func(*SimNode) error, nodes ...int) {
	s.W.T.Helper()
	for _, i := range nodes {
		NoError(s.W.T, do(s.Nodes[i]))
	}
}

// ownAll moves all volumes to a node.
func (s *earlyAckSite) ownAll(node int) {
	for lun := range s.disks {
		move := api.MoveVolume{Node: s.Nodes[node].Cfg.Cluster.Listen, TimeoutSeconds: 60}
		NoError(s.W.T, s.Client().MoveVolume(s.W.T.Context(), fmt.Sprint("v", lun), move))
	}
}

func TestOrderlyStopReportsNoLoss(t *testing.T) {
	for _, zones := range []string{"abc", "abw"} {
		t.Run(zones, func(t *testing.T) {
			if zones != "abc" {
				testtier.System.Only(t)
			}
			RunWorld(t, 1, func(w *SimWorld) {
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
						s.each(func(n *SimNode) error { return n.Client.Drain(w.T.Context()) }, c.order...)
					}
					s.stopInOrder(c.order, c.gap)
					s.each((*SimNode).Start, (c.late+1)%3, (c.late+2)%3)
					s.mustBeWhole(fmt.Sprintf("%+v", c))
					NoError(w.T, s.Start())
					s.awaitHealthy()
				}
			})
		})
	}
}

func (s *earlyAckSite) stopInOrder(order []int, gap time.Duration) {
	if gap == 0 {
		s.each((*SimNode).Stop, order...)
		return
	}
	var stops sync.WaitGroup
	for _, i := range order {
		stops.Go(func() {
			if err := s.Nodes[i].Stop(); err != nil {
				s.W.T.Error(err)
			}
		})
		time.Sleep(gap)
	}
	stops.Wait()
}

// In each case the first node has acknowledged writes that its successor may lack.
func TestLossAroundOrderlyStopIsReported(t *testing.T) {
	crash := func(n *SimNode) error { n.Crash(); return nil }
	for name, fault := range map[string]func(s *earlyAckSite){
		"the owner crashes during the stop": func(s *earlyAckSite) {
			s.each((*SimNode).Stop, 2)
			s.write()
			s.each(crash, 0)
			s.each((*SimNode).Stop, 1)
		},
		"the owner stops, returns, writes and crashes": func(s *earlyAckSite) {
			s.each((*SimNode).Stop, 2, 1, 0)
			NoError(s.W.T, s.Start())
			s.awaitHealthy()
			s.ownAll(0)
			s.write()
			s.Crash()
		},
		"the owner resumes when the quorum returns, writes and crashes": func(s *earlyAckSite) {
			s.each((*SimNode).Stop, 2, 1)
			s.each((*SimNode).Start, 1)
			s.awaitServed()
			s.write()
			s.Crash()
		},
		"the successor lacks the last records": func(s *earlyAckSite) {
			s.each((*SimNode).Stop, 2)
			s.Nodes[1].Isolate(true)
			s.disks[0].MustFill('z')
			s.each((*SimNode).Stop, 0, 1)
			s.Nodes[1].Isolate(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := newEarlyAckSite(w, "abc")
				s.ownAll(0)
				s.write()
				fault(s)
				s.each((*SimNode).Start, 1, 2)
				s.mustReportLoss()
			})
		})
	}
}

// A write at memory can be in no journal at all, so even the same node may resume the volume without it.
func TestCrashOfAnOwnerAtMemoryIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*SimNode)
		lost bool
	}{
		"it crashes": {(*SimNode).Crash, true},
		"it crashes, starts without quorum and stops": {func(n *SimNode) {
			n.Crash()
			NoError(n.Site.W.T, errors.Join(n.Start(), n.Stop()))
		}, true},
		"it stops": {func(n *SimNode) { NoError(n.Site.W.T, n.Stop()) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := newEarlyAckSite(w, "abc")
				s.ownAll(0)
				s.write()
				atLocal, atMemory := s.disks[0], s.disks[1]
				s.Nodes[1].Crash()
				s.Nodes[2].Crash()
				s.Nodes[0].SyncDelay.Store(int64(100 * time.Millisecond))
				NoError(w.T, atMemory.Write(0, make([]byte, 4096), false))
				c.end(s.Nodes[0])
				s.each((*SimNode).Start, 0, 1, 2)
				s.awaitServed()
				if owner, _ := s.OwnerAndOther("v1"); owner != s.Nodes[0] {
					w.T.Fatalf("%s has taken over", owner.Name)
				}
				if err := atMemory.Flush(); (err != nil) != c.lost {
					w.T.Errorf("the first flush returns %v, want a reported loss: %t\n%s", err, c.lost, w.Logs())
				}
				NoError(w.T, errors.Join(atMemory.Flush(), atLocal.Flush()))
			})
		})
	}
}

func TestRestoreAfterACrashReportsNoLoss(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, bucket := w.T, w.T.Context(), w.NewBucket("first")
		n := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: 3}).Nodes[0]
		NoError(t, ErrorOf(n.Client.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Ack: "memory"})))
		NoError(t, n.Client.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		n.Crash()
		NoError(t, n.Start())
		NoError(t, RetrySimulated(func() error {
			return ErrorOf(n.Client.RestoreVolume(ctx, api.RestoreVolume{From: bucket.URL, Volume: "v"}))
		}))
		NoError(t, RetrySimulated(n.Site.Redundant))
		if strings.Contains(w.Logs(), "writes_lost") {
			t.Errorf("a loss was reported\n%s", w.Logs())
		}
	})
}
