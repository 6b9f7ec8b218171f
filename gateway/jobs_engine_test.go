package gateway

import (
	"cmp"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

// failIfBroken fails the writes to the files whose path contains brokenFiles. The maps' store counts as /maps/.
func (n *simNode) failIfBroken(op vfs.Op, name string, _ int64, _ int) error {
	writes := op == vfs.OpCreate || op == vfs.OpWrite || op == vfs.OpWritev
	if part := n.brokenFiles.Load(); writes && part != nil && strings.Contains(name, *part) {
		return syscall.EIO
	}
	return nil
}

func (n *simNode) breakFiles(part string) (cure func()) {
	n.brokenFiles.Store(&part)
	return func() { n.brokenFiles.Store(nil) }
}

// startWithData starts one node with the volume "v", and uploads twice.
func (s *jobScene) startWithData(r api.CreateVolume, configure func(*config.Config)) *simDisk {
	s.start(1, configure)
	d := worldDisk(s.node, r)
	s.upload(d, 'a')
	s.upload(d, 'b')
	return d
}

// uploadNoise writes incompressible data, and waits for the bucket.
func (s *jobScene) uploadNoise(d *simDisk, length int, offsets ...int64) {
	data := make([]byte, length)
	for _, off := range offsets {
		rand.Read(data)
		noError(s.t, d.write(off, data, false))
	}
	noError(s.t, errorOf(s.site.client().WaitVolume(s.t.Context(), "v", api.WaitVolume{Level: "object"})))
}

// loseLastUpload deletes the newest log object, has the gateway find out, and returns its key.
func (s *jobScene) loseLastUpload() string {
	keys := those(slices.Collect(maps.Keys(s.link.bucket.objects())), func(key string) bool { return strings.Contains(key, "/log/") })
	key := slices.Max(keys)
	noError(s.t, s.link.bucket.raw().Delete(s.t.Context(), key))
	_, _ = s.node.client.VerifyVolume(s.t.Context(), "v") // it reports the loss
	return key
}

// withoutReadCache makes relocations read the bucket.
func (s *jobScene) withoutReadCache() {
	noError(s.t, s.node.stop())
	cure := s.node.breakFiles("readcache")
	noError(s.t, s.node.start())
	cure() // the disk stays out of use until the next start
}

func smallObjects(c *config.Config) { c.Cache.Object = units.MiB }

var engineJobCases = jobCases{
	"cache-files": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{}, nil)
		defer s.loseLastUpload()
		return s.node.breakFiles("/damage/")
	},
	"checkpoint": func(s *jobScene) func() {
		s.privateExtents = 1 // a map needs a checkpoint when it becomes shared
		s.start(1, nil)
		defer s.uploadNoise(worldDisk(s.node, api.CreateVolume{}), 4096, 0, 8192, 16384)
		return s.link.deny(objectstore.OpPut, "/checkpoint")
	},
	"collection": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{}, func(c *config.Config) { c.GC.Manual = true })
		collect := func() error {
			return errorOf(s.node.client.CollectVolume(s.t.Context(), "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true}))
		}
		cure := s.link.deny(objectstore.OpDelete, "volumes/")
		_ = collect()
		problemStays(s.t, s.node.gateway(), "collection_failing", time.Minute) // although no cycle is due
		return func() {
			cure()
			noError(s.t, collect())
		}
	},
	"damage-recheck": func(s *jobScene) func() {
		d := s.startWithData(api.CreateVolume{}, nil)
		cure := s.link.deny(objectstore.OpGet, s.loseLastUpload())
		return func() {
			cure()
			problemBecomes(s.t, s.node.gateway(), "job_failing", false) // although the damage remains
			d.mustFill('c')
		}
	},
	"damage-survey": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{}, func(c *config.Config) { c.Scrub.Disabled = false })
		for key := range s.link.bucket.objects() {
			if strings.Contains(key, "/log/") {
				noError(s.t, s.link.bucket.raw().Delete(s.t.Context(), key))
			}
		}
		defer s.node.gateway().engine.ProbeBuckets(s.t.Context())
		return s.node.breakFiles("/maps/")
	},
	"defragmentation": func(s *jobScene) func() {
		s.start(1, smallObjects)
		s.withoutReadCache()
		d := worldDisk(s.node, api.CreateVolume{})
		for range 3 { // credit
			s.uploadNoise(d, 256<<10, 0, 256<<10, 512<<10, 768<<10)
		}
		for i := range int64(16) {
			s.uploadNoise(d, 4096, i<<16)
		}
		time.Sleep(time.Minute)
		return s.link.deny(objectstore.OpGetRange, "/log/")
	},
	"gap-bridging": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{Flush: "object"}, nil)
		defer s.loseLastUpload()
		return s.link.deny(objectstore.OpPut, "/checkpoint")
	},
	"history-anchors": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{HistorySeconds: 120}, nil)
		s.node.diskFull.Store(true) // the next anchor hangs in the journal
		return func() { s.node.diskFull.Store(false) }
	},
	"journal-reclaim": func(s *jobScene) func() {
		d := s.startWithData(api.CreateVolume{}, nil)
		cure := s.node.breakFiles("/maps/")
		_ = s.node.gateway().engine.Drain(s.t.Context()) // it ends the segment, and cannot release it
		s.upload(d, 'c')
		return cure
	},
	"map-upkeep": func(s *jobScene) func() {
		s.privateExtents = 1
		s.start(1, nil)
		s.link.intercept(func(op objectstore.Op, key string) error {
			if op == objectstore.OpPut && strings.Contains(key, "/checkpoint") { // the map must then move to its layer
				s.node.breakFiles("/maps/")
			}
			return nil
		})
		s.uploadNoise(worldDisk(s.node, api.CreateVolume{}), 4096, 0, 8192, 16384)
		return func() {
			s.link.heal()
			s.node.brokenFiles.Store(nil)
		}
	},
	"object-merge": func(s *jobScene) func() {
		s.start(1, nil)
		s.withoutReadCache()
		d := worldDisk(s.node, api.CreateVolume{HistorySeconds: 3600})
		cure := s.link.deny(objectstore.OpGetRange, "/log/")
		for i := range int64(66) {
			s.uploadNoise(d, 4096, i*8192)
		}
		return cure
	},
	"prefetch": func(s *jobScene) func() {
		s.start(1, nil)
		s.withoutReadCache()
		s.upload(worldDisk(s.node, api.CreateVolume{}), 'a')
		noError(s.t, cmp.Or(s.node.client.Drain(s.t.Context()), s.node.stop(), s.node.start()))
		cure := s.link.deny(objectstore.OpGetRange, "/log/")
		noError(s.t, errorOf(s.node.client.ChangeVolume(s.t.Context(), "v", api.ChangeVolume{Cache: new(api.CachePinned)})))
		return cure
	},
	"scrub": func(s *jobScene) func() {
		s.startWithData(api.CreateVolume{}, func(c *config.Config) { c.Scrub = config.Scrub{Interval: 2 * time.Minute} })
		return s.link.deny(objectstore.OpList, "/log/")
	},
	"working-set-load": func(s *jobScene) func() {
		s.start(1, nil)
		defer worldDisk(s.node, api.CreateVolume{})
		return s.link.deny(objectstore.OpList, "working-sets/")
	},
	"working-set-save": func(s *jobScene) func() {
		s.start(1, nil)
		d := worldDisk(s.node, api.CreateVolume{})
		s.uploadNoise(d, 256<<10, 0, 256<<10, 512<<10, 768<<10)
		for i := range int64(32) {
			noError(s.t, errorOf(d.read(i*7%16<<16, 4096)))
		}
		return s.link.deny(objectstore.OpPut, "working-sets/")
	},
}
