package gateway_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
)

// stagedCatalogue is the file through which a standalone node writes each change of its catalogue.
const stagedCatalogue = "catalog.new"

var volumeJobCases = jobCases{
	"attachment-save": func(s *JobScene) func() {
		c, d := s.StartWithSnapshot()
		NoError(s.T, c.UnmapLUN(s.T.Context(), IQN, 0))
		NoError(s.T, ErrorOf(c.CreateVolume(s.T.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20, Target: IQN, LUN: new(0)})))
		time.Sleep(time.Second)
		cure := s.Obstruct(stagedCatalogue)
		NoError(s.T, ErrorOf(d.Session.Attach(0)))
		return cure
	},
	"clone-cleanup": func(s *JobScene) func() {
		c, _ := s.StartWithSnapshot()
		defer s.Obstruct(stagedCatalogue)()
		cure := s.Link.Deny(objectstore.OpDelete, "")
		if ErrorOf(c.CloneVolume(s.T.Context(), "v", api.CloneVolume{Snapshot: "s", Name: "c"})) == nil {
			s.T.Fatal("the clone was listed")
		}
		return cure
	},
	"clone-flatten": func(s *JobScene) func() {
		const deep = 16
		c, d := s.StartWithSnapshot()
		s.Unmapped(d)
		NoError(s.T, c.DeleteVolume(s.T.Context(), "v", api.DeleteVolume{})) // a restored volume is not cached
		v, err := c.RestoreVolume(s.T.Context(), api.RestoreVolume{From: s.Site.Options.Bucket.URL, Volume: "v"})
		NoError(s.T, err)
		for i, parent := 1, "v"; i <= deep; i, parent = i+1, Generation(i) {
			NoError(s.T, ErrorOf(c.CloneVolume(s.T.Context(), parent, api.CloneVolume{Snapshot: "s", Name: Generation(i)})))
			if i < deep {
				NoError(s.T, ErrorOf(c.CreateSnapshot(s.T.Context(), Generation(i), api.CreateSnapshot{Name: "s"})))
			}
		}
		return s.Link.Deny(objectstore.OpGetRange, v.Volume.UUID)
	},
	"pin-release": func(s *JobScene) func() {
		c, _ := s.StartWithSnapshot()
		clone, err := c.CloneVolume(s.T.Context(), "v", api.CloneVolume{Snapshot: "s", Name: "c"})
		NoError(s.T, err)
		NoError(s.T, c.DeleteVolume(s.T.Context(), "c", api.DeleteVolume{}))
		return s.Link.Deny(objectstore.OpList, clone.UUID)
	},
	"recovery-check": func(s *JobScene) func() {
		s.Start(1, func(c *config.Config) { c.Scrub.Disabled, c.Scrub.RecoveryInterval = false, time.Minute })
		WorldDisk(s.Node, api.CreateVolume{})
		return s.Obstruct("health")
	},
	"replica-cleanup": func(s *JobScene) func() {
		s.Start(3, LongLease)
		d := WorldDisk(s.Node, api.CreateVolume{})
		NoError(s.T, RetrySimulated(func() error { // or the write may miss the third node
			v, err := s.Node.Client.Volume(s.T.Context(), "v")
			if len(Those(v.Replicas, func(r api.Replica) bool { return r.InSync })) < 3 {
				return fmt.Errorf("replicas %+v, error %v", v.Replicas, err)
			}
			return nil
		}))
		d.MustFill('a')
		s.Unmapped(d)
		absent := s.Site.Nodes[2]
		absent.Crash()
		NoError(s.T, RetrySimulated(func() error { return s.Node.Client.DeleteVolume(s.T.Context(), "v", api.DeleteVolume{}) }))
		_ = absent.Stop() // it has crashed
		cure := absent.BreakFiles("/maps/")
		NoError(s.T, absent.Start())
		return cure
	},
	"snapshot-open": func(s *JobScene) func() {
		c, _ := s.StartWithSnapshot()
		NoError(s.T, ErrorOf(c.MapLUN(s.T.Context(), IQN, api.MapLUN{Volume: "v@s", ReadOnly: true})))
		NoError(s.T, s.Node.Stop())
		s.Link.Intercept(func(op objectstore.Op, key string) error {
			return Either(op == objectstore.OpGet && strings.HasPrefix(key, "volumes/"), objectstore.ErrArchived, nil)
		})
		NoError(s.T, s.Node.Start())
		return s.Link.Heal
	},
	"snapshot-schedule": func(s *JobScene) func() {
		c, _ := s.StartWithSnapshot()
		s.Node.DiskFull.Store(true)
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v"}, EverySeconds: 60, Keep: 2}
		NoError(s.T, ErrorOf(c.CreateSchedule(s.T.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		return func() { s.Node.DiskFull.Store(false) }
	},
	"trash-countdown": func(s *JobScene) func() {
		c, d := s.StartWithSnapshot()
		s.Unmapped(d)
		NoError(s.T, c.DeleteVolume(s.T.Context(), "v", PurgeAfter(time.Minute)))
		return s.Obstruct(stagedCatalogue)
	},
	"volume-housekeeping": func(s *JobScene) func() {
		c, _ := s.StartWithSnapshot()
		NoError(s.T, ErrorOf(c.CreateSnapshot(s.T.Context(), "v", api.CreateSnapshot{Name: "labelled", Labels: &api.Labels{"a": "b"}})))
		cure := s.Obstruct(stagedCatalogue)
		_ = c.DeleteSnapshot(s.T.Context(), "v", "labelled") // its record stays in the catalogue
		return cure
	},
	"volume-reconcile": func(s *JobScene) func() {
		c, d := s.StartWithSnapshot()
		s.Unmapped(d)
		NoError(s.T, c.DeleteVolume(s.T.Context(), "v", PurgeAfter(time.Minute)))
		return s.Link.Deny(objectstore.OpDelete, "volumes/")
	},
}

func TestLostQuorumFailsNoVolumeJob(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := &JobScene{SimWorld: w}
		c := s.Start(3, LongLease)
		s.Unmapped(WorldDisk(s.Node, api.CreateVolume{}))
		NoError(w.T, c.DeleteVolume(w.T.Context(), "v", PurgeAfter(30*time.Second)))
		NoError(w.T, ErrorOf(c.CreateVolume(w.T.Context(), api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"w"}, EverySeconds: 60, Keep: 2}
		NoError(w.T, ErrorOf(c.CreateSchedule(w.T.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		for _, n := range s.Site.Nodes {
			n.Isolate(true)
		}
		time.Sleep(3 * time.Minute)
		if !s.Node.Gateway().OutageExplains("token-use", jobs.Subject{}, context.DeadlineExceeded) {
			w.T.Error("the lack of quorum does not excuse a timeout")
		}
		waits := false
		for _, n := range s.Site.Nodes {
			for _, job := range n.Gateway().Parts.Jobs.All() {
				if waits = waits || job.Name == "trash-countdown" && job.Waiting; job.Lasting {
					w.T.Errorf("job %s is failing on %s: %v", job.Name, n.Name, job.Err)
				}
			}
		}
		if !waits {
			w.T.Error("the countdown is not waiting for quorum")
		}
	})
}
