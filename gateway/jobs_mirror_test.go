package gateway

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// addMirror gives the site the mirror "far", which deletes after a minute.
func (s *jobScene) addMirror() *simLink {
	c, far := s.site.client(), s.newBucket("far")
	r := api.AddMirror{Name: "far", URL: far.url}
	r.DeleteAfterSeconds = new(60.0)
	noError(s.t, errorOf(c.AddMirror(s.t.Context(), r)))
	noError(s.t, errorOf(c.WaitMirror(s.t.Context(), "far", api.WaitMirror{})))
	return s.site.link(far)
}

// startMirrored starts a site with a mirror that has the volume "v". No host uses the volume.
func (s *jobScene) startMirrored() (far *simLink) {
	noError(s.t, errorOf(s.start(1, nil).CreateVolume(s.t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
	return s.addMirror()
}

func (s *jobScene) deleteVolume(purge bool) {
	noError(s.t, s.site.client().DeleteVolume(s.t.Context(), "v", api.DeleteVolume{Purge: purge}))
}

// startPair starts an active site with the volume "v", and a standby, at which the job must fail.
func (s *jobScene) startPair() *sitePair {
	s.start(1, nil)
	p := &sitePair{simWorld: s.simWorld, bucket: s.site.options.bucket, a: s.site, disk: worldDisk(s.node, api.CreateVolume{BlockSize: 4096})}
	p.b = s.newSite("b", p.a.options)
	p.store('a')
	noError(s.t, errorOf(p.a.client().PublishSite(s.t.Context(), api.PublishSite{})))
	s.site, s.node, s.link = p.b, p.b.nodes[0], p.b.link(p.bucket)
	return p
}

func (s *jobScene) follow() {
	noError(s.t, errorOf(s.site.client().FollowSite(s.t.Context(), api.FollowSite{URL: s.link.bucket.url})))
	time.Sleep(5 * time.Second)
}

// storeWorkingSet has a host read the volume, and the owner store what is hot.
func storeWorkingSet(n *simNode, d *simDisk) {
	t, g := n.site.w.t, n.gateway()
	for range 3 {
		noError(t, errorOf(d.read(0, 8192)))
	}
	noError(t, g.volumes.Load().All()[0].Engine().SaveWorkingSet(t.Context()))
}

var mirrorJobCases = jobCases{
	"mirror-probe": func(s *jobScene) func() { // no volume shows the outage
		s.start(1, nil)
		return s.addMirror().deny(objectstore.OpGet, "")
	},
	"mirror-audit":     func(s *jobScene) func() { return s.startMirrored().deny(objectstore.OpList, "mirror-restored/") },
	"mirror-heartbeat": func(s *jobScene) func() { return s.startMirrored().deny(objectstore.OpPut, "mirror-alive/") },
	"mirror-scrub": func(s *jobScene) func() {
		cure := s.startMirrored().deny(objectstore.OpGet, "volumes/")
		g := s.node.gateway()
		g.mirrors.Set.Scrub(s.link.bucket.url, g.catalog.State().Volumes[0].ID, func(volumelog.Position) bool { return true })
		return cure
	},
	"mirror-deletions": func(s *jobScene) func() {
		defer s.deleteVolume(true)
		return s.startMirrored().deny(objectstore.OpDelete, "volumes/")
	},
	"mirror-deletion-records": func(s *jobScene) func() {
		s.startMirrored()
		defer s.deleteVolume(true)
		g := s.node.gateway()
		g.term.Tick(2*time.Second, func(ctx context.Context) { // without other uploads, the refusals count as an outage
			_ = g.buckets.Untapped(s.link.bucket.url).PutIfAbsent(ctx, "other/"+time.Now().Format("150405"), []byte("x"))
		})
		return s.link.deny(objectstore.OpPut, "/deletions/")
	},
	"mirror-deleted-volumes": func(s *jobScene) func() {
		defer s.deleteVolume(false)
		return s.startMirrored().deny(objectstore.OpList, "volumes/")
	},
	"mirror-working-sets": func(s *jobScene) func() {
		s.start(1, nil)
		d := worldDisk(s.node, api.CreateVolume{})
		s.upload(d, 'a')
		defer storeWorkingSet(s.node, d)
		return s.addMirror().deny(objectstore.OpPut, "working-sets/")
	},
	"site-record": func(s *jobScene) func() {
		c := s.start(1, nil)
		cure := s.link.deny(objectstore.OpPut, volumelog.SitePrefix)
		noError(s.t, errorOf(c.CreateVolume(s.t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		return cure
	},
	"site-departure": func(s *jobScene) func() {
		c, ctx, other := s.start(1, nil), s.t.Context(), s.newBucket("second")
		former := s.newSite("c", siteOptions{bucket: other}).client()
		noError(s.t, errorOf(former.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		noError(s.t, former.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		noError(s.t, errorOf(c.PublishSite(ctx, api.PublishSite{})))
		time.Sleep(5 * time.Second)
		cure := s.link.deny(objectstore.OpPut, volumelog.SitePrefix)
		noError(s.t, errorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: other.url, Volume: "v"})))
		return cure
	},
	"standby-publishing": func(s *jobScene) func() {
		far := s.startMirrored()
		noError(s.t, errorOf(s.site.client().PublishSite(s.t.Context(), api.PublishSite{})))
		return far.deny(objectstore.OpPut, "site/feed/")
	},
	"standby-poll": func(s *jobScene) func() {
		s.startPair()
		s.follow()
		return s.link.deny(objectstore.OpList, volumelog.SitePrefix)
	},
	"standby-catch-up": func(s *jobScene) func() {
		p := s.startPair()
		s.follow()
		defer p.store('b')
		return s.link.deny(objectstore.OpList, "/log/")
	},
	"standby-warming": func(s *jobScene) func() {
		p := s.startPair()
		s.follow()
		defer storeWorkingSet(p.a.nodes[0], p.disk)
		return s.link.deny(objectstore.OpGet, "working-sets/")
	},
	"standby-access": func(s *jobScene) func() {
		s.startPair()
		defer s.follow()
		return s.link.deny(objectstore.OpPut, "site/claim/")
	},
	"standby-revocations": func(s *jobScene) func() {
		p := s.startPair()
		s.follow()
		p.token(p.a, "leaked")
		p.switchOver(p.a, p.b)
		s.site, s.node = p.a, p.a.nodes[0]
		time.Sleep(5 * time.Second)
		cure := s.obstruct("catalog.previous")
		noError(s.t, p.b.client().RevokeAccessToken(s.t.Context(), "leaked"))
		return cure
	},
	"standby-cleanup": func(s *jobScene) func() {
		s.startPair()
		var broken atomic.Bool
		s.node.maps.Fault = func(op string, _ bool) error { // the disk of the maps
			return either(broken.Load() && op == "drop", errors.New("input/output error"), nil)
		}
		s.follow()
		broken.Store(true)
		noError(s.t, s.site.client().StopStandby(s.t.Context()))
		return func() { broken.Store(false) }
	},
}

func TestMirrorOutageOpensOneProblem(t *testing.T) {
	for name, refused := range map[string]func(objectstore.Op, string) bool{
		"unreachable": func(objectstore.Op, string) bool { return true },
		"read-only":   func(op objectstore.Op, _ string) bool { return op == objectstore.OpPut || op == objectstore.OpDelete },
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				s := &jobScene{simWorld: w}
				c := s.start(1, nil)
				d := worldDisk(s.node, api.CreateVolume{})
				far := s.addMirror()
				time.Sleep(recordDelay)
				far.intercept(func(op objectstore.Op, key string) error { return either(refused(op, key), objectstore.ErrDenied, nil) })
				s.upload(d, 'a')
				storeWorkingSet(s.node, d)
				for _, want := range [][]string{{"mirror_behind:far"}, nil} {
					time.Sleep(4 * time.Minute)
					health, err := c.Health(w.t.Context())
					noError(w.t, err)
					var open []string
					for _, p := range those(health.Problems, func(p api.Problem) bool { return strings.Contains(p.ID, "far") }) {
						open = append(open, p.ID)
					}
					if far.heal(); !slices.Equal(open, want) {
						w.t.Errorf("open problems %q, want %q", open, want)
					}
				}
			})
		})
	}
}
