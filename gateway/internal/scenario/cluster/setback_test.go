package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestSiteStartsFromBackup(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, c := range []struct {
			name          string
			before, after int // restarts between backup and upload, and during the outage
			outage        bool
		}{
			{name: "bucket ahead in the same epoch"},
			{name: "epoch used again", before: 1},
			{name: "bucket several epochs ahead", before: 3},
			{name: "epoch used again in an outage", before: 1, outage: true},
			{name: "epoch passed in an outage", before: 1, after: 2, outage: true},
		} {
			t.Run(fmt.Sprintf("nodes=%d, %s", nodes, c.name), func(t *testing.T) {
				RunWorld(t, 1, func(w *SimWorld) {
					t, ctx, bucket := w.T, w.T.Context(), w.NewBucket("first")
					site := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: nodes})
					n, link := site.Nodes[0], site.Link(bucket)
					d := WorldDisk(n, api.CreateVolume{})
					d.MustFill('a')
					upload := func() { NoError(t, ErrorOf(n.Client.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}))) }
					upload()
					restore := site.BackUp(WholeMachine, site.Nodes...)
					for range c.before {
						site.CutPower()
						d.MustHoldAt(n, 'a')
					}
					d.MustFill('b')
					upload()
					restore()

					link.Intercept(func(objectstore.Op, string) error { time.Sleep(100 * time.Millisecond); return nil })
					if c.outage {
						link.Cut("")
					}
					NoError(t, site.Start())
					NoError(t, d.Session.Reconnect(n))
					for i := range Either(c.outage, 4, 1) {
						if err := d.Write(int64(i+1)*4096, bytes.Repeat([]byte{'c'}, 4096), true); (err == nil) != c.outage {
							t.Fatalf("a write after the start: %v", err)
						}
					}
					for range c.after {
						site.CutPower()
						time.Sleep(3 * time.Second)
					}
					link.Heal()
					NoError(t, RetrySimulated(func() error { return site.ReportsSetBack("v") }))
					site.CutPower() // a higher epoch does not end the conflict
					NoError(t, d.Session.Reconnect(n))
					if got, err := d.Read(0, 8192); err == nil {
						t.Fatalf("the volume serves %c and %c", got[0], got[4096])
					}
					NoError(t, RetrySimulated(func() error { return site.ReportsSetBack("v") }))

					v, err := n.Client.Volume(ctx, "v")
					if err != nil || !strings.Contains(v.Reason, "isergate volume delete v --lost") {
						t.Fatalf("the advice is %q (%v)", v.Reason, err)
					}
					d.Session.Close()
					NoError(t, n.Client.UnmapLUN(ctx, IQN, 0))
					NoError(t, n.Client.DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
					NoError(t, ErrorOf(n.Client.RestoreVolume(ctx, api.RestoreVolume{From: bucket.URL, Volume: v.UUID})))
					NoError(t, ErrorOf(n.Client.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
					d.MustHoldAt(n, 'b')
				})
			})
		}
	}
}

func TestSilentBucketDoesNotBlockAStart(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes})
			n := site.Nodes[0]
			d := WorldDisk(n, api.CreateVolume{})
			d.MustFill('a')
			site.Crash()
			for _, n := range site.Nodes {
				n.LoseBuckets(25 * time.Second)
			}
			NoError(w.T, site.Stop()) // waits for the crashed processes
			began := time.Now()
			NoError(w.T, site.Start())
			NoError(w.T, d.Session.Reconnect(n))
			if d.MustFill('b'); time.Since(began) > 15*time.Second { // the probe of the store waits too
				w.T.Errorf("%d nodes take their first write after %s", nodes, time.Since(began))
			}
			for _, n := range site.Nodes {
				n.Mend()
			}
			NoError(w.T, ErrorOf(n.Client.WaitVolume(w.T.Context(), "v", api.WaitVolume{Level: "object"})))
		})
	}
}

// The owner starts before the only other in-sync node. Only that node can tell whether writes are lost.
func TestUnverifiedStartReportsALoss(t *testing.T) {
	for _, c := range []struct{ setBack, movedOn, newEpoch, idle bool }{
		{setBack: true}, {setBack: true, movedOn: true}, {movedOn: true},
		{setBack: true, newEpoch: true}, {setBack: true, newEpoch: true, idle: true}, // it lacks only a fence record if idle
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				site, d, nodes := ReplicatedDisk(w)
				owner, intact, lagging, link := nodes[0], nodes[1], nodes[2], site.Link(site.Options.Bucket)
				link.Cut("")
				NoError(t, lagging.Stop())
				time.Sleep(8 * time.Second)
				d.MustHoldAt(owner, 'a')
				restore := site.BackUp(JournalDisk, nodes[:Either(c.setBack, 1, 0)]...)
				if !c.idle {
					d.MustFill('b')
					time.Sleep(2 * time.Second) // the journals record its commit; unverified_test.go has earlier crashes
				}
				if c.newEpoch {
					site.Crash()
					NoError(t, errors.Join(owner.Start(), intact.Start()))
					time.Sleep(15 * time.Second)
				}
				restore()
				link.Heal()
				for range Either(c.movedOn, 2, 1) { // the second start is verified
					site.Crash()
					NoError(t, errors.Join(owner.Start(), lagging.Start()))
					time.Sleep(15 * time.Second)
					d.MustHoldAt(owner, Either[byte](c.setBack, 'a', 'b'))
				}
				if c.movedOn { // the journals release the fence records
					NoError(t, errors.Join(owner.Client.Drain(t.Context()), lagging.Client.Drain(t.Context())))
				}
				NoError(t, intact.Start())
				NoError(t, RetrySimulated(site.Redundant))
				time.Sleep(15 * time.Second)
				lost := c.setBack && !c.idle
				if err := site.Reports("writes_lost", "v"); (err == nil) != lost || !strings.Contains(w.Logs(), "serving it unverified") {
					t.Fatalf("%v\n%s", err, w.Logs())
				}
			})
		})
	}
}

// Two nodes that agree are a majority, but the third has the write.
func TestTwoNodesStartFromEarlierDisks(t *testing.T) {
	for _, other := range []int{1, 2} {
		RunWorld(t, 1, func(w *SimWorld) {
			site, d, nodes := ReplicatedDisk(w)
			site.Link(site.Options.Bucket).Cut("")
			restore := site.BackUp(JournalDisk, nodes[0], nodes[other])
			d.MustFill('b')
			restore()
			NoError(w.T, site.Start())
			d.MustHoldAt(nodes[0], 'b')
		})
	}
}

// With many volumes or a slow store, the comparisons take longer than the wait for a silent bucket.
func TestSlowBucketIsAskedBeforeServing(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, bucket := w.T, w.NewBucket("first")
			site := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: nodes})
			n := site.Nodes[0]
			d := WorldDisk(n, api.CreateVolume{Flush: "object"})
			d.MustFill('a')
			restore := site.BackUp(WholeMachine, site.Nodes...)
			d.MustFill('b')
			restore()
			site.Link(bucket).Intercept(func(_ objectstore.Op, key string) error {
				time.Sleep(Either(strings.HasPrefix(key, "volumes/"), 2*time.Second, 0))
				return nil
			})
			NoError(t, site.Start())
			NoError(t, d.Session.Reconnect(n))
			if got, err := d.Read(0, 8192); err == nil {
				t.Errorf("%d nodes serve %.4q, although their bucket answers and has newer data", nodes, got)
			}
			NoError(t, RetrySimulated(func() error { return site.ReportsSetBack("v") }))
		})
	}
}

func TestSetBackVolumesStopTogetherAfterAnOutage(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx, bucket := w.T, w.T.Context(), w.NewBucket("first")
			site := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: nodes})
			const count = 12
			for i := range count {
				NoError(t, ErrorOf(site.Client().CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20})))
			}
			time.Sleep(2 * time.Second)
			restore := site.BackUp(WholeMachine, site.Nodes...)
			site.CutPower()
			time.Sleep(10 * time.Second) // each volume opens its next epoch
			restore()
			site.Link(bucket).Cut("")
			NoError(t, site.Start())
			time.Sleep(20 * time.Second)
			site.Link(bucket).Heal()
			time.Sleep(10 * time.Second) // two retries
			volumes, err := site.Client().ListVolumes(ctx, api.VolumeFilter{})
			stopped := Those(volumes, func(v api.Volume) bool { return v.State == "failed" })
			if err != nil || len(stopped) != count {
				t.Errorf("%d nodes have stopped %d of %d volumes: %v", nodes, len(stopped), count, err)
			}
			if i := slices.IndexFunc(stopped, func(v api.Volume) bool { return v.Survives.Text != "none" }); i >= 0 {
				t.Errorf("a failed volume survives %q", stopped[i].Survives.Text)
			}
		})
	}
}

// A failover below quorum reports a loss of its own, which must not pass for that of a recovery.
func TestFailoverDoesNotEndASetBack(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, bucket := w.T, w.T.Context(), w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{Ack: "local", Flush: "local"})
		upload := func(content byte) {
			NoError(t, RetrySimulated(func() error { // the first write after a failover fails
				return errors.Join(d.Session.Reconnect(site.Nodes[0]), d.Write(0, bytes.Repeat([]byte{content}, 4096), true))
			}))
			NoError(t, ErrorOf(site.Client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			time.Sleep(5 * time.Second)
		}
		failOver := func() { // after a power cut, which skips an epoch
			owner, _ := site.OwnerAndOther("v")
			site.Crash()
			for _, n := range Those(site.Nodes, func(n *SimNode) bool { return n != owner }) {
				NoError(t, n.Start())
			}
			time.Sleep(20 * time.Second)
			NoError(t, site.Start())
		}
		upload('a')
		restore := site.BackUp(WholeMachine, site.Nodes...)
		failOver()
		upload('b')
		restore()
		NoError(t, site.Stop())
		site.Link(bucket).Cut("")
		NoError(t, site.Start())
		NoError(t, d.Session.Reconnect(site.Nodes[0]))
		for i := range 8 { // more records than the bucket is ahead
			NoError(t, d.Write(int64(i+1)*4096, bytes.Repeat([]byte{'c'}, 4096), true))
		}
		site.Link(bucket).Heal()
		NoError(t, RetrySimulated(func() error { return site.ReportsSetBack("v") }))
		failOver()
		time.Sleep(10 * time.Second)
		NoError(t, site.ReportsSetBack("v"))
	})
}
