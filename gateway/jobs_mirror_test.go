package gateway_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// storeWorkingSet has a host read the volume, and the owner store what is hot.
func storeWorkingSet(n *SimNode, d *SimDisk) {
	t, g := n.Site.W.T, n.Gateway()
	for range 3 {
		NoError(t, ErrorOf(d.Read(0, 8192)))
	}
	NoError(t, g.Parts.Volumes.Load().All()[0].Engine().SaveWorkingSet(t.Context()))
}

var mirrorJobCases = jobCases{
	"mirror-probe": func(s *JobScene) func() { // no volume shows the outage
		s.Start(1, nil)
		return s.AddMirror().Deny(objectstore.OpGet, "")
	},
	"mirror-audit":     func(s *JobScene) func() { return s.StartMirrored().Deny(objectstore.OpList, "mirror-restored/") },
	"mirror-heartbeat": func(s *JobScene) func() { return s.StartMirrored().Deny(objectstore.OpPut, "mirror-alive/") },
	"mirror-scrub": func(s *JobScene) func() {
		cure := s.StartMirrored().Deny(objectstore.OpGet, "volumes/")
		g := s.Node.Gateway()
		g.Parts.Mirrors.Set.Scrub(s.Link.Target.URL, g.Parts.Catalog.State().Volumes[0].ID, func(volumelog.Position) bool { return true })
		return cure
	},
	"mirror-deletions": func(s *JobScene) func() {
		defer s.DeleteVolume(true)
		return s.StartMirrored().Deny(objectstore.OpDelete, "volumes/")
	},
	"mirror-deletion-records": func(s *JobScene) func() {
		s.StartMirrored()
		defer s.DeleteVolume(true)
		g := s.Node.Gateway()
		g.Parts.Term.Tick(2*time.Second, func(ctx context.Context) { // without other uploads, the refusals count as an outage
			_ = g.Parts.Buckets.Untapped(s.Link.Target.URL).PutIfAbsent(ctx, "other/"+time.Now().Format("150405"), []byte("x"))
		})
		return s.Link.Deny(objectstore.OpPut, "/deletions/")
	},
	"mirror-deleted-volumes": func(s *JobScene) func() {
		defer s.DeleteVolume(false)
		return s.StartMirrored().Deny(objectstore.OpList, "volumes/")
	},
	"mirror-working-sets": func(s *JobScene) func() {
		s.Start(1, nil)
		d := WorldDisk(s.Node, api.CreateVolume{})
		s.Upload(d, 'a')
		defer storeWorkingSet(s.Node, d)
		return s.AddMirror().Deny(objectstore.OpPut, "working-sets/")
	},
	"site-record": func(s *JobScene) func() {
		c := s.Start(1, nil)
		cure := s.Link.Deny(objectstore.OpPut, volumelog.SitePrefix)
		NoError(s.T, ErrorOf(c.CreateVolume(s.T.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		return cure
	},
	"site-departure": func(s *JobScene) func() {
		c, ctx, other := s.Start(1, nil), s.T.Context(), s.NewBucket("second")
		former := s.NewSite("c", SiteOptions{Bucket: other}).Client()
		NoError(s.T, ErrorOf(former.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		NoError(s.T, former.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		NoError(s.T, ErrorOf(c.PublishSite(ctx, api.PublishSite{})))
		time.Sleep(5 * time.Second)
		cure := s.Link.Deny(objectstore.OpPut, volumelog.SitePrefix)
		NoError(s.T, ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: other.URL, Volume: "v"})))
		return cure
	},
	"standby-publishing": func(s *JobScene) func() {
		far := s.StartMirrored()
		NoError(s.T, ErrorOf(s.Site.Client().PublishSite(s.T.Context(), api.PublishSite{})))
		return far.Deny(objectstore.OpPut, "site/feed/")
	},
	"standby-poll": func(s *JobScene) func() {
		s.StartPair()
		s.Follow()
		return s.Link.Deny(objectstore.OpList, volumelog.SitePrefix)
	},
	"standby-catch-up": func(s *JobScene) func() {
		p := s.StartPair()
		s.Follow()
		defer p.Store('b')
		return s.Link.Deny(objectstore.OpList, "/log/")
	},
	"standby-warming": func(s *JobScene) func() {
		p := s.StartPair()
		s.Follow()
		defer storeWorkingSet(p.A.Nodes[0], p.Disk)
		return s.Link.Deny(objectstore.OpGet, "working-sets/")
	},
	"standby-access": func(s *JobScene) func() {
		s.StartPair()
		defer s.Follow()
		return s.Link.Deny(objectstore.OpPut, "site/claim/")
	},
	"standby-revocations": func(s *JobScene) func() {
		p := s.StartPair()
		s.Follow()
		p.Token(p.A, "leaked")
		p.SwitchOver(p.A, p.B)
		s.Site, s.Node = p.A, p.A.Nodes[0]
		time.Sleep(5 * time.Second)
		cure := s.Obstruct("catalog.previous")
		NoError(s.T, p.B.Client().RevokeAccessToken(s.T.Context(), "leaked"))
		return cure
	},
	"standby-cleanup": func(s *JobScene) func() {
		s.StartPair()
		var broken atomic.Bool
		s.Node.Maps.Fault = func(op string, _ bool) error { // the disk of the maps
			return Either(broken.Load() && op == "drop", errors.New("input/output error"), nil)
		}
		s.Follow()
		broken.Store(true)
		NoError(s.T, s.Site.Client().StopStandby(s.T.Context()))
		return func() { broken.Store(false) }
	},
}

func TestMirrorOutageOpensOneProblem(t *testing.T) {
	for name, refused := range map[string]func(objectstore.Op, string) bool{
		"unreachable": func(objectstore.Op, string) bool { return true },
		"read-only":   func(op objectstore.Op, _ string) bool { return op == objectstore.OpPut || op == objectstore.OpDelete },
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				s := &JobScene{SimWorld: w}
				c := s.Start(1, nil)
				d := WorldDisk(s.Node, api.CreateVolume{})
				far := s.AddMirror()
				time.Sleep(RecordDelay)
				far.Intercept(func(op objectstore.Op, key string) error { return Either(refused(op, key), objectstore.ErrDenied, nil) })
				s.Upload(d, 'a')
				storeWorkingSet(s.Node, d)
				for _, want := range [][]string{{"mirror_behind:far"}, nil} {
					time.Sleep(4 * time.Minute)
					health, err := c.Health(w.T.Context())
					NoError(w.T, err)
					var open []string
					for _, p := range Those(health.Problems, func(p api.Problem) bool { return strings.Contains(p.ID, "far") }) {
						open = append(open, p.ID)
					}
					if far.Heal(); !slices.Equal(open, want) {
						w.T.Errorf("open problems %q, want %q", open, want)
					}
				}
			})
		})
	}
}
