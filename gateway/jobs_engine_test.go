package gateway_test

import (
	"cmp"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func smallObjects(c *config.Config) { c.Cache.Object = units.MiB }

var engineJobCases = jobCases{
	"cache-files": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{}, nil)
		defer s.LoseLastUpload()
		return s.Node.BreakFiles("/damage/")
	},
	"checkpoint": func(s *JobScene) func() {
		s.PrivateExtents = 1 // a map needs a checkpoint when it becomes shared
		s.Start(1, nil)
		defer s.UploadNoise(WorldDisk(s.Node, api.CreateVolume{}), 4096, 0, 8192, 16384)
		return s.Link.Deny(objectstore.OpPut, "/checkpoint")
	},
	"collection": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{}, func(c *config.Config) { c.GC.Manual = true })
		collect := func() error {
			return ErrorOf(s.Node.Client.CollectVolume(s.T.Context(), "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true}))
		}
		cure := s.Link.Deny(objectstore.OpDelete, "volumes/")
		_ = collect()
		ProblemStays(s.T, s.Node.Gateway(), "collection_failing", time.Minute) // although no cycle is due
		return func() {
			cure()
			NoError(s.T, collect())
		}
	},
	"damage-recheck": func(s *JobScene) func() {
		d := s.StartWithData(api.CreateVolume{}, nil)
		cure := s.Link.Deny(objectstore.OpGet, s.LoseLastUpload())
		return func() {
			cure()
			ProblemBecomes(s.T, s.Node.Gateway(), "job_failing", false) // although the damage remains
			d.MustFill('c')
		}
	},
	"damage-survey": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{}, func(c *config.Config) { c.Scrub.Disabled = false })
		for key := range s.Link.Target.Objects() {
			if strings.Contains(key, "/log/") {
				NoError(s.T, s.Link.Target.Raw().Delete(s.T.Context(), key))
			}
		}
		defer s.Node.Gateway().Parts.Engine.ProbeBuckets(s.T.Context())
		return s.Node.BreakFiles("/maps/")
	},
	"defragmentation": func(s *JobScene) func() {
		s.Start(1, smallObjects)
		s.WithoutReadCache()
		d := WorldDisk(s.Node, api.CreateVolume{})
		for range 3 { // credit
			s.UploadNoise(d, 256<<10, 0, 256<<10, 512<<10, 768<<10)
		}
		for i := range int64(16) {
			s.UploadNoise(d, 4096, i<<16)
		}
		time.Sleep(time.Minute)
		return s.Link.Deny(objectstore.OpGetRange, "/log/")
	},
	"gap-bridging": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{Flush: "object"}, nil)
		defer s.LoseLastUpload()
		return s.Link.Deny(objectstore.OpPut, "/checkpoint")
	},
	"history-anchors": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{HistorySeconds: 120}, nil)
		s.Node.DiskFull.Store(true) // the next anchor hangs in the journal
		return func() { s.Node.DiskFull.Store(false) }
	},
	"journal-reclaim": func(s *JobScene) func() {
		d := s.StartWithData(api.CreateVolume{}, nil)
		cure := s.Node.BreakFiles("/maps/")
		_ = s.Node.Gateway().Parts.Engine.Drain(s.T.Context()) // it ends the segment, and cannot release it
		s.Upload(d, 'c')
		return cure
	},
	"map-upkeep": func(s *JobScene) func() {
		s.PrivateExtents = 1
		s.Start(1, nil)
		s.Link.Intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.Contains(key, "/checkpoint") { // the map must then move to its layer
				s.Node.BreakFiles("/maps/")
			}
			return nil
		})
		s.UploadNoise(WorldDisk(s.Node, api.CreateVolume{}), 4096, 0, 8192, 16384)
		return func() {
			s.Link.Heal()
			s.Node.BrokenFiles.Store(nil)
		}
	},
	"object-merge": func(s *JobScene) func() {
		s.Start(1, nil)
		s.WithoutReadCache()
		d := WorldDisk(s.Node, api.CreateVolume{HistorySeconds: 3600})
		cure := s.Link.Deny(objectstore.OpGetRange, "/log/")
		for i := range int64(66) {
			s.UploadNoise(d, 4096, i*8192)
		}
		return cure
	},
	"prefetch": func(s *JobScene) func() {
		s.Start(1, nil)
		s.WithoutReadCache()
		s.Upload(WorldDisk(s.Node, api.CreateVolume{}), 'a')
		NoError(s.T, cmp.Or(s.Node.Client.Drain(s.T.Context()), s.Node.Stop(), s.Node.Start()))
		cure := s.Link.Deny(objectstore.OpGetRange, "/log/")
		NoError(s.T, ErrorOf(s.Node.Client.ChangeVolume(s.T.Context(), "v", api.ChangeVolume{Cache: new(api.CachePinned)})))
		return cure
	},
	"scrub": func(s *JobScene) func() {
		s.StartWithData(api.CreateVolume{}, func(c *config.Config) { c.Scrub = config.Scrub{Interval: 2 * time.Minute} })
		return s.Link.Deny(objectstore.OpList, "/log/")
	},
	"working-set-load": func(s *JobScene) func() {
		s.Start(1, nil)
		defer WorldDisk(s.Node, api.CreateVolume{})
		return s.Link.Deny(objectstore.OpList, "working-sets/")
	},
	"working-set-save": func(s *JobScene) func() {
		s.Start(1, nil)
		d := WorldDisk(s.Node, api.CreateVolume{})
		s.UploadNoise(d, 256<<10, 0, 256<<10, 512<<10, 768<<10)
		for i := range int64(32) {
			NoError(s.T, ErrorOf(d.Read(i*7%16<<16, 4096)))
		}
		return s.Link.Deny(objectstore.OpPut, "working-sets/")
	},
}
