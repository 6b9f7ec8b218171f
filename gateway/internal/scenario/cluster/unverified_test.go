package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

const discardedEvent = "unconfirmed_writes_discarded"

// countEvents returns how many events of a type the nodes of a site have.
func countEvents(site *WorldSite, kind string) (count int) {
	for _, n := range site.Nodes {
		events, err := n.Client.Events(site.W.T.Context(), "")
		NoError(site.W.T, err)
		count += len(Those(events, func(e api.Event) bool { return e.Type == kind }))
	}
	return count
}

// keepWriting writes ascending stamps to one block through a node until ctx ends. It stores each
// stamp that is acknowledged.
func keepWriting(ctx context.Context, d *SimDisk, n *SimNode, offset int64, acked *atomic.Uint32) {
	for stamp := uint32(1); ctx.Err() == nil; stamp++ {
		if d.Write(offset, StampedBlock(stamp), true) == nil {
			acked.Store(stamp)
		} else if n.Running() {
			_ = d.Session.Reconnect(n) // the next write fails otherwise
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// A UPS stops the nodes one after the other while hosts write. The last one journals writes that
// cannot commit, and may return after the others have continued without them.
func TestStaggeredStopRaisesNoAlarm(t *testing.T) {
	type scene struct {
		witness, powerCut bool // the witness is node 2
		stops             [3]int
		late              int // starts 5 s after the others
	}
	usual := []scene{{false, false, [3]int{2, 1, 0}, 0}, {true, true, [3]int{1, 2, 0}, 0}}
	scenes := slices.Clone(usual)
	for _, stops := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		for i := range 12 {
			if c := (scene{i&1 != 0, i&2 != 0, stops, i / 4}); !slices.Contains(usual, c) {
				scenes = append(scenes, c)
			}
		}
	}
	for i, c := range scenes {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			if c.late != c.stops[2] {
				testtier.Long.Only(t)
			} else if i >= len(usual) {
				testtier.System.Only(t)
			}
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Configure: func(cfg *config.Config) {
					cfg.Cluster.Lease, cfg.Cluster.Witness = config.RecommendedLease, c.witness && cfg.Name == "a3"
				}})
				reader := WorldDisk(site.Nodes[0], api.CreateVolume{Ack: "quorum"})
				NoError(t, RetrySimulated(site.Redundant))
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var hosts sync.WaitGroup
				acked := make([]atomic.Uint32, Either(c.witness, 2, 3))
				for k := range acked {
					session, err := w.NewHost(fmt.Sprint(Initiator, k)).Login(site.Nodes[k], IQN)
					NoError(t, err)
					d, err := session.Attach(0)
					NoError(t, err)
					hosts.Go(func() { keepWriting(ctx, d, site.Nodes[k], int64(k)*ModelBlock, &acked[k]) })
				}
				for _, k := range c.stops {
					time.Sleep(3 * time.Second)
					if c.powerCut {
						site.Nodes[k].Crash()
					}
					_ = site.Nodes[k].Stop() // without a quorum it cannot upload
				}
				cancel()
				hosts.Wait()

				NoError(t, errors.Join(site.Nodes[(c.late+1)%3].Start(), site.Nodes[(c.late+2)%3].Start()))
				time.Sleep(5 * time.Second)
				NoError(t, site.Nodes[c.late].Start())
				NoError(t, RetrySimulated(site.Redundant))
				time.Sleep(5 * time.Second)

				NoError(t, reader.Session.Reconnect(site.Nodes[0]))
				for k := range acked {
					got, err := reader.Read(int64(k)*ModelBlock, ModelBlock)
					if want := acked[k].Load(); err != nil || want == 0 || slices.Compare(got, StampedBlock(want)) < 0 {
						t.Errorf("host %d reads %.4x (%v), but stamp %d was acknowledged", k, got, err, want)
					}
				}
				if countEvents(site, "writes_lost") > 0 {
					t.Errorf("a false alarm:\n%s", w.Logs())
				}
				if i < len(usual) && countEvents(site, discardedEvent) != 1 {
					t.Errorf("want one warning of the discarded writes:\n%s", w.Logs())
				}
			})
		})
	}
}

// One node is out of sync, and another is set back. The volume continues while the third, which
// alone has the newest writes, is absent. What that node reports depends on its evidence.
func TestLostWritesNeedEvidence(t *testing.T) {
	for _, c := range []struct {
		name         string
		ack          string
		writes       int
		idle         time.Duration // before the power cut
		ownerIsAhead bool          // otherwise the owner is set back
		restart      bool          // the absent node restarts once more before it meets the others
		level        int           // of the formats; 0 is the newest
		critical     bool
	}{
		{name: "the last write is in doubt", ack: "quorum", writes: 1},
		{name: "a later write shows the commit", ack: "quorum", writes: 2, critical: true},
		{name: "the owner knows of the commit", ack: "quorum", writes: 2, ownerIsAhead: true, restart: true, critical: true},
		{name: "an idle owner records the commit", ack: "quorum", writes: 1, idle: 2 * time.Second, ownerIsAhead: true, critical: true},
		{name: "level 7 has no evidence", ack: "quorum", writes: 2, level: 7, critical: true},
		{name: "a write at memory needs no commit", ack: "memory", writes: 1, critical: true},
		{name: "a takeover at local reports by itself", ack: "local", writes: 1, ownerIsAhead: true, critical: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Level: c.level})
				setBack, ahead, lagging := site.Nodes[0], site.Nodes[1], site.Nodes[2]
				if c.ownerIsAhead {
					setBack, ahead = ahead, setBack
				}
				d := WorldDisk(site.Nodes[0], api.CreateVolume{Ack: c.ack, Flush: "quorum"})
				d.MustFill('a')
				NoError(t, RetrySimulated(site.Redundant))
				site.Link(site.Options.Bucket).Cut("")
				NoError(t, lagging.Stop())
				time.Sleep(8 * time.Second)
				site.Nodes[0].MustServe(d, 'a')
				restore := site.BackUp(JournalDisk, setBack)
				for range c.writes {
					d.MustFill('b')
				}
				time.Sleep(c.idle)
				restore()
				site.Link(site.Options.Bucket).Heal()
				if c.restart {
					NoError(t, ahead.Start())
					time.Sleep(time.Second)
					ahead.Crash()
				}

				NoError(t, errors.Join(setBack.Start(), lagging.Start()))
				time.Sleep(15 * time.Second)
				d.MustHoldAt(setBack, 'a')
				NoError(t, ahead.Start())
				NoError(t, RetrySimulated(site.Redundant))
				time.Sleep(5 * time.Second)
				err := site.Reports("writes_lost", "v")
				if (err == nil) != c.critical {
					t.Fatalf("want writes_lost: %t, got: %v\n%s", c.critical, err, w.Logs())
				}
				if c.level == 7 && strings.Contains(w.Logs(), "they were committed") {
					t.Fatalf("the journal has a commit point:\n%s", w.Logs())
				}
				warned := countEvents(site, discardedEvent) == 1 && strings.Contains(w.Logs(), "started from a snapshot or backup")
				if !c.critical && !warned {
					t.Fatalf("the loss is silent:\n%s", w.Logs())
				}
			})
		})
	}
}
