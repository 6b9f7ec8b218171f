package gateway

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
)

// stagedCatalogue is the file through which a standalone node writes each change of its catalogue.
const stagedCatalogue = "catalog.new"

// startWithSnapshot starts a standalone node with the uploaded volume "v" and its snapshot "s".
func (s *jobScene) startWithSnapshot() (*api.Client, *simDisk) {
	c := s.start(1, nil)
	d := worldDisk(s.node, api.CreateVolume{})
	s.upload(d, 'a')
	noError(s.t, errorOf(c.CreateSnapshot(s.t.Context(), "v", api.CreateSnapshot{Name: "s"})))
	s.upload(d, 'b')
	return c, d
}

// unmapped ends the session of worldDisk, and deletes its target.
func (s *jobScene) unmapped(d *simDisk) {
	d.session.close()
	time.Sleep(time.Second)
	noError(s.t, s.node.client.DeleteTarget(s.t.Context(), iqn))
}

var volumeJobCases = jobCases{
	"attachment-save": func(s *jobScene) func() {
		c, d := s.startWithSnapshot()
		noError(s.t, c.UnmapLUN(s.t.Context(), iqn, 0))
		noError(s.t, errorOf(c.CreateVolume(s.t.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20, Target: iqn, LUN: new(0)})))
		time.Sleep(time.Second)
		cure := s.obstruct(stagedCatalogue)
		noError(s.t, errorOf(d.session.attach(0)))
		return cure
	},
	"clone-cleanup": func(s *jobScene) func() {
		c, _ := s.startWithSnapshot()
		defer s.obstruct(stagedCatalogue)()
		cure := s.link.deny(objectstore.OpDelete, "")
		if errorOf(c.CloneVolume(s.t.Context(), "v", api.CloneVolume{Snapshot: "s", Name: "c"})) == nil {
			s.t.Fatal("the clone was listed")
		}
		return cure
	},
	"clone-flatten": func(s *jobScene) func() {
		const deep = 16
		c, d := s.startWithSnapshot()
		s.unmapped(d)
		noError(s.t, c.DeleteVolume(s.t.Context(), "v", api.DeleteVolume{})) // a restored volume is not cached
		v, err := c.RestoreVolume(s.t.Context(), api.RestoreVolume{From: s.site.options.bucket.url, Volume: "v"})
		noError(s.t, err)
		for i, parent := 1, "v"; i <= deep; i, parent = i+1, generation(i) {
			noError(s.t, errorOf(c.CloneVolume(s.t.Context(), parent, api.CloneVolume{Snapshot: "s", Name: generation(i)})))
			if i < deep {
				noError(s.t, errorOf(c.CreateSnapshot(s.t.Context(), generation(i), api.CreateSnapshot{Name: "s"})))
			}
		}
		return s.link.deny(objectstore.OpGetRange, v.Volume.UUID)
	},
	"pin-release": func(s *jobScene) func() {
		c, _ := s.startWithSnapshot()
		clone, err := c.CloneVolume(s.t.Context(), "v", api.CloneVolume{Snapshot: "s", Name: "c"})
		noError(s.t, err)
		noError(s.t, c.DeleteVolume(s.t.Context(), "c", api.DeleteVolume{}))
		return s.link.deny(objectstore.OpList, clone.UUID)
	},
	"recovery-check": func(s *jobScene) func() {
		s.start(1, func(c *config.Config) { c.Scrub.Disabled, c.Scrub.RecoveryInterval = false, time.Minute })
		worldDisk(s.node, api.CreateVolume{})
		return s.obstruct("health")
	},
	"replica-cleanup": func(s *jobScene) func() {
		s.start(3, nil)
		d := worldDisk(s.node, api.CreateVolume{})
		noError(s.t, retrySimulated(func() error { // or the write may miss the third node
			v, err := s.node.client.Volume(s.t.Context(), "v")
			if len(those(v.Replicas, func(r api.Replica) bool { return r.InSync })) < 3 {
				return fmt.Errorf("replicas %+v, error %v", v.Replicas, err)
			}
			return nil
		}))
		d.mustFill('a')
		s.unmapped(d)
		absent := s.site.nodes[2]
		absent.crash()
		noError(s.t, retrySimulated(func() error { return s.node.client.DeleteVolume(s.t.Context(), "v", api.DeleteVolume{}) }))
		_ = absent.stop() // it has crashed
		cure := absent.breakFiles("/maps/")
		noError(s.t, absent.start())
		return cure
	},
	"snapshot-open": func(s *jobScene) func() {
		c, _ := s.startWithSnapshot()
		noError(s.t, errorOf(c.MapLUN(s.t.Context(), iqn, api.MapLUN{Volume: "v@s", ReadOnly: true})))
		noError(s.t, s.node.stop())
		s.link.intercept(func(op objectstore.Op, key string) error {
			return either(op == objectstore.OpGet && strings.HasPrefix(key, "volumes/"), objectstore.ErrArchived, nil)
		})
		noError(s.t, s.node.start())
		return s.link.heal
	},
	"snapshot-schedule": func(s *jobScene) func() {
		c, _ := s.startWithSnapshot()
		s.node.diskFull.Store(true)
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v"}, EverySeconds: 60, Keep: 2}
		noError(s.t, errorOf(c.CreateSchedule(s.t.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		return func() { s.node.diskFull.Store(false) }
	},
	"trash-countdown": func(s *jobScene) func() {
		c, d := s.startWithSnapshot()
		s.unmapped(d)
		noError(s.t, c.DeleteVolume(s.t.Context(), "v", purgeAfter(time.Minute)))
		return s.obstruct(stagedCatalogue)
	},
	"volume-housekeeping": func(s *jobScene) func() {
		c, _ := s.startWithSnapshot()
		noError(s.t, errorOf(c.CreateSnapshot(s.t.Context(), "v", api.CreateSnapshot{Name: "labelled", Labels: &api.Labels{"a": "b"}})))
		cure := s.obstruct(stagedCatalogue)
		_ = c.DeleteSnapshot(s.t.Context(), "v", "labelled") // its record stays in the catalogue
		return cure
	},
	"volume-reconcile": func(s *jobScene) func() {
		c, d := s.startWithSnapshot()
		s.unmapped(d)
		noError(s.t, c.DeleteVolume(s.t.Context(), "v", purgeAfter(time.Minute)))
		return s.link.deny(objectstore.OpDelete, "volumes/")
	},
}

func TestLostQuorumFailsNoVolumeJob(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := &jobScene{simWorld: w}
		c := s.start(3, nil)
		s.unmapped(worldDisk(s.node, api.CreateVolume{}))
		noError(w.t, c.DeleteVolume(w.t.Context(), "v", purgeAfter(30*time.Second)))
		noError(w.t, errorOf(c.CreateVolume(w.t.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"w"}, EverySeconds: 60, Keep: 2}
		noError(w.t, errorOf(c.CreateSchedule(w.t.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		for _, n := range s.site.nodes {
			n.isolate(true)
		}
		time.Sleep(3 * time.Minute)
		if !s.node.gateway().outageExplains("token-use", jobs.Subject{}, context.DeadlineExceeded) {
			w.t.Error("the lack of quorum does not excuse a timeout")
		}
		waits := false
		for _, n := range s.site.nodes {
			for _, job := range n.gateway().jobs.All() {
				if waits = waits || job.Name == "trash-countdown" && job.Waiting; job.Lasting {
					w.t.Errorf("job %s is failing on %s: %v", job.Name, n.name, job.Err)
				}
			}
		}
		if !waits {
			w.t.Error("the countdown is not waiting for quorum")
		}
	})
}
