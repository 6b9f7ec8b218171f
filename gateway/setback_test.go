package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// backUp takes an image of some nodes. restore cuts the site's power, and sets those nodes back.
func (s *worldSite) backUp(parts diskParts, nodes ...*simNode) (restore func()) {
	var images []diskImage
	for _, n := range nodes {
		images = append(images, n.takeImage())
	}
	return func() {
		s.crash()
		for i, n := range nodes {
			n.revert(images[i], parts)
		}
	}
}

func (s *worldSite) cutPower() {
	s.crash()
	noError(s.w.t, s.start())
}

// reports returns an error unless a problem is open for a volume.
func (s *worldSite) reports(id, volume string) error {
	health, err := s.client().Health(s.w.t.Context())
	matches := func(p api.Problem) bool { return p.ID == id && slices.Contains(p.Volumes, volume) }
	if err == nil && !slices.ContainsFunc(health.Problems, matches) {
		return fmt.Errorf("%s is not open for %s: %+v", id, volume, health.Problems)
	}
	return err
}

func (s *worldSite) reportsSetBack(volume string) error {
	return errors.Join(s.reports("writes_lost", volume), s.reports("volume_not_served:set_back", volume))
}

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
				runWorld(t, 1, func(w *simWorld) {
					t, ctx, bucket := w.t, w.t.Context(), w.newBucket("first")
					site := w.newSite("a", siteOptions{bucket: bucket, nodes: nodes})
					n, link := site.nodes[0], site.link(bucket)
					d := worldDisk(n, api.CreateVolume{})
					d.mustFill('a')
					upload := func() { noError(t, errorOf(n.client.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}))) }
					upload()
					restore := site.backUp(wholeMachine, site.nodes...)
					for range c.before {
						site.cutPower()
						d.mustHoldAt(n, 'a')
					}
					d.mustFill('b')
					upload()
					restore()

					link.intercept(func(objectstore.Op, string) error { time.Sleep(100 * time.Millisecond); return nil })
					if c.outage {
						link.cut("")
					}
					noError(t, site.start())
					noError(t, d.session.reconnect(n))
					for i := range either(c.outage, 4, 1) {
						if err := d.write(int64(i+1)*4096, bytes.Repeat([]byte{'c'}, 4096), true); (err == nil) != c.outage {
							t.Fatalf("a write after the start: %v", err)
						}
					}
					for range c.after {
						site.cutPower()
						time.Sleep(3 * time.Second)
					}
					link.heal()
					noError(t, retrySimulated(func() error { return site.reportsSetBack("v") }))
					site.cutPower() // a higher epoch does not end the conflict
					noError(t, d.session.reconnect(n))
					if got, err := d.read(0, 8192); err == nil {
						t.Fatalf("the volume serves %c and %c", got[0], got[4096])
					}
					noError(t, retrySimulated(func() error { return site.reportsSetBack("v") }))

					v, err := n.client.Volume(ctx, "v")
					if err != nil || !strings.Contains(v.Reason, "isergate volume delete v --lost") {
						t.Fatalf("the advice is %q (%v)", v.Reason, err)
					}
					d.session.close()
					noError(t, n.client.UnmapLUN(ctx, iqn, 0))
					noError(t, n.client.DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
					noError(t, errorOf(n.client.RestoreVolume(ctx, api.RestoreVolume{From: bucket.url, Volume: v.UUID})))
					noError(t, errorOf(n.client.MapLUN(ctx, iqn, api.MapLUN{Volume: "v", LUN: new(0)})))
					d.mustHoldAt(n, 'b')
				})
			})
		}
	}
}

func TestSilentBucketDoesNotBlockAStart(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: nodes})
			n := site.nodes[0]
			d := worldDisk(n, api.CreateVolume{})
			d.mustFill('a')
			site.crash()
			for _, n := range site.nodes {
				n.loseBuckets(25 * time.Second)
			}
			noError(w.t, site.stop()) // waits for the crashed processes
			began := time.Now()
			noError(w.t, site.start())
			noError(w.t, d.session.reconnect(n))
			if d.mustFill('b'); time.Since(began) > 15*time.Second { // the probe of the store waits too
				w.t.Errorf("%d nodes take their first write after %s", nodes, time.Since(began))
			}
			for _, n := range site.nodes {
				n.mend()
			}
			noError(w.t, errorOf(n.client.WaitVolume(w.t.Context(), "v", api.WaitVolume{Level: "object"})))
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
			runWorld(t, 1, func(w *simWorld) {
				t := w.t
				site, d, nodes := replicatedDisk(w)
				owner, intact, lagging, link := nodes[0], nodes[1], nodes[2], site.link(site.options.bucket)
				link.cut("")
				noError(t, lagging.stop())
				time.Sleep(8 * time.Second)
				d.mustHoldAt(owner, 'a')
				restore := site.backUp(journalDisk, nodes[:either(c.setBack, 1, 0)]...)
				if !c.idle {
					d.mustFill('b')
				}
				if c.newEpoch {
					site.crash()
					noError(t, errors.Join(owner.start(), intact.start()))
					time.Sleep(15 * time.Second)
				}
				restore()
				link.heal()
				for range either(c.movedOn, 2, 1) { // the second start is verified
					site.crash()
					noError(t, errors.Join(owner.start(), lagging.start()))
					time.Sleep(15 * time.Second)
					d.mustHoldAt(owner, either[byte](c.setBack, 'a', 'b'))
				}
				if c.movedOn { // the journals release the fence records
					noError(t, errors.Join(owner.client.Drain(t.Context()), lagging.client.Drain(t.Context())))
				}
				noError(t, intact.start())
				noError(t, retrySimulated(site.redundant))
				time.Sleep(15 * time.Second)
				lost := c.setBack && !c.idle
				if err := site.reports("writes_lost", "v"); (err == nil) != lost || !strings.Contains(w.logs(), "serving it unverified") {
					t.Fatalf("%v\n%s", err, w.logs())
				}
			})
		})
	}
}

// Two nodes that agree are a majority, but the third has the write.
func TestTwoNodesStartFromEarlierDisks(t *testing.T) {
	for _, other := range []int{1, 2} {
		runWorld(t, 1, func(w *simWorld) {
			site, d, nodes := replicatedDisk(w)
			site.link(site.options.bucket).cut("")
			restore := site.backUp(journalDisk, nodes[0], nodes[other])
			d.mustFill('b')
			restore()
			noError(w.t, site.start())
			d.mustHoldAt(nodes[0], 'b')
		})
	}
}

// With many volumes or a slow store, the comparisons take longer than the wait for a silent bucket.
func TestSlowBucketIsAskedBeforeServing(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			t, bucket := w.t, w.newBucket("first")
			site := w.newSite("a", siteOptions{bucket: bucket, nodes: nodes})
			n := site.nodes[0]
			d := worldDisk(n, api.CreateVolume{Flush: "object"})
			d.mustFill('a')
			restore := site.backUp(wholeMachine, site.nodes...)
			d.mustFill('b')
			restore()
			site.link(bucket).intercept(func(_ objectstore.Op, key string) error {
				time.Sleep(either(strings.HasPrefix(key, "volumes/"), 2*time.Second, 0))
				return nil
			})
			noError(t, site.start())
			noError(t, d.session.reconnect(n))
			if got, err := d.read(0, 8192); err == nil {
				t.Errorf("%d nodes serve %.4q, although their bucket answers and has newer data", nodes, got)
			}
			noError(t, retrySimulated(func() error { return site.reportsSetBack("v") }))
		})
	}
}

func TestSetBackVolumesStopTogetherAfterAnOutage(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx, bucket := w.t, w.t.Context(), w.newBucket("first")
			site := w.newSite("a", siteOptions{bucket: bucket, nodes: nodes})
			const count = 12
			for i := range count {
				noError(t, errorOf(site.client().CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20})))
			}
			time.Sleep(2 * time.Second)
			restore := site.backUp(wholeMachine, site.nodes...)
			site.cutPower()
			time.Sleep(10 * time.Second) // each volume opens its next epoch
			restore()
			site.link(bucket).cut("")
			noError(t, site.start())
			time.Sleep(20 * time.Second)
			site.link(bucket).heal()
			time.Sleep(10 * time.Second) // two retries
			volumes, err := site.client().ListVolumes(ctx, api.VolumeFilter{})
			stopped := those(volumes, func(v api.Volume) bool { return v.State == "failed" })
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
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, bucket := w.t, w.t.Context(), w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: bucket, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{Ack: "local", Flush: "local"})
		upload := func(content byte) {
			noError(t, retrySimulated(func() error { // the first write after a failover fails
				return errors.Join(d.session.reconnect(site.nodes[0]), d.write(0, bytes.Repeat([]byte{content}, 4096), true))
			}))
			noError(t, errorOf(site.client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			time.Sleep(5 * time.Second)
		}
		failOver := func() { // after a power cut, which skips an epoch
			owner, _ := site.ownerAndOther("v")
			site.crash()
			for _, n := range those(site.nodes, func(n *simNode) bool { return n != owner }) {
				noError(t, n.start())
			}
			time.Sleep(20 * time.Second)
			noError(t, site.start())
		}
		upload('a')
		restore := site.backUp(wholeMachine, site.nodes...)
		failOver()
		upload('b')
		restore()
		noError(t, site.stop())
		site.link(bucket).cut("")
		noError(t, site.start())
		noError(t, d.session.reconnect(site.nodes[0]))
		for i := range 8 { // more records than the bucket is ahead
			noError(t, d.write(int64(i+1)*4096, bytes.Repeat([]byte{'c'}, 4096), true))
		}
		site.link(bucket).heal()
		noError(t, retrySimulated(func() error { return site.reportsSetBack("v") }))
		failOver()
		time.Sleep(10 * time.Second)
		noError(t, site.reportsSetBack("v"))
	})
}
