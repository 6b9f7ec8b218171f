package testsite

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
)

var testWorlds sync.Map // *SimWorld by *testing.T

// WorldOf returns the world of a test that has made its own bubble. Such tests may be parallel.
func WorldOf(t *testing.T) *SimWorld {
	w, ok := testWorlds.Load(t)
	if !ok {
		w = newWorld(t, 0)
		testWorlds.Store(t, w)
		t.Cleanup(func() { testWorlds.Delete(t) })
	}
	return w.(*SimWorld)
}

// SiteLink is a URL of its own for a store. The methods of Bucket reach the store directly.
type SiteLink struct {
	objectstore.Bucket
	*SimLink
	url string
}

func LinkTo(t *testing.T, store objectstore.Bucket) *SiteLink {
	w := WorldOf(t)
	w.aliases++
	b := w.NewBucket(fmt.Sprint("alias", w.aliases))
	b.Store, b.onlyLink = store, &SimLink{Target: b}
	return &SiteLink{store, b.onlyLink, b.URL}
}

func (l *SiteLink) URL() string { return l.url }

// BeforePut calls f before each put, which fails with its error.
func (l *SiteLink) BeforePut(f func(key string) error) {
	l.Intercept(func(op objectstore.Op, key string) error {
		if op != objectstore.OpPut {
			return nil
		}
		return f(key)
	})
}

// SimSite is a standalone site of a SimWorld, for tests that call the Node without the API.
type SimSite struct {
	*Node
	T       *testing.T
	Machine *SimNode
	Link    *SiteLink
}

func NewSimSite(t *testing.T, store objectstore.Bucket) *SimSite {
	link := LinkTo(t, store)
	n := WorldOf(t).NewSite(link.Target.Name+"-", SiteOptions{
		Bucket: link.Target, Keys: []string{strings.Repeat("1", 64)},
		Configure: func(c *config.Config) {
			c.Open, c.Cache.ObjectAge = false, 50*time.Millisecond
			c.Scrub.Disabled = true // its daily turn follows the random UUID, and would add to counted requests
		},
	}).Nodes[0]
	return &SimSite{Node: n.Gateway(), T: t, Machine: n, Link: link}
}

// Restart stops the node, unless the test has done so, and starts it again.
func (s *SimSite) Restart() {
	NoError(s.T, s.Machine.Stop())
	NoError(s.T, s.Machine.Start())
	s.Node = s.Machine.Gateway()
}

// OutlastsRestart expects a problem to open, to stay for d after a restart, and to close after cure.
func (s *SimSite) OutlastsRestart(id string, d time.Duration, cure func()) {
	s.T.Helper()
	ProblemBecomes(s.T, s.Node, id, true)
	ProblemStays(s.T, s.Node, id, 20*time.Second)
	s.Restart()
	ProblemStays(s.T, s.Node, id, d)
	cure()
	ProblemBecomes(s.T, s.Node, id, false)
}

func (s *SimSite) EmptyBucket() {
	for {
		page, err := s.Link.List(s.T.Context(), "", "", 1000)
		if NoError(s.T, err); len(page) == 0 {
			return
		}
		for _, o := range page {
			NoError(s.T, s.Link.Delete(s.T.Context(), o.Key))
		}
	}
}

// CheckedSite returns a site with the encrypted volume v, and the links to its bucket and its mirror.
func CheckedSite(t *testing.T) (*SimSite, [2]*SiteLink) {
	site, mirror := NewSimSite(t, objectstore.NewMem()), LinkTo(t, objectstore.NewMem())
	CreateVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Encrypt: true})
	NoError(t, ErrorOf(site.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: mirror.url, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(0.0)}})))
	site.WriteMirrored('a')
	return site, [2]*SiteLink{site.Link, mirror}
}

func (s *SimSite) WriteMirrored(b byte) {
	s.Write("v", b)
	NoError(s.T, ErrorOf(s.WaitMirror(s.T.Context(), "far", api.WaitMirror{})))
}

func (s *SimSite) WantRecovery(want ...string) []api.RecoveryCheck {
	s.T.Helper()
	got, err := s.CheckRecovery(s.T.Context(), "v")
	if err != nil || !slices.EqualFunc(got.Checks, want, func(c api.RecoveryCheck, result string) bool { return c.Result == result }) {
		s.T.Fatalf("checks %+v, error %v; want %v", got.Checks, err, want)
	}
	return got.Checks
}

func (s *SimSite) WantSettings(name string, want catalog.Volume, history, labels bool) {
	s.T.Helper()
	if got := Kept(AnyOperation, s.Named(name).Entry()); got != want {
		s.T.Errorf("volume %s has\n%+v, want\n%+v", name, got, want)
	}
	if v, err := s.Volume(s.T.Context(), name); err != nil || (v.History.Seconds == 3600) != history || (v.Labels["a"] == "b") != labels {
		s.T.Errorf("volume %s has history %+v and labels %v: %v", name, v.History, v.Labels, err)
	}
}

func (s *SimSite) FoundCluster() {
	NoError(s.T, s.Machine.Client.InitCluster(s.T.Context()))
	time.Sleep(20 * time.Second)
	s.Node = s.Machine.Gateway()
}

// DelayVolumes keeps the volumes' objects from a bucket, but not the site records.
func (l *SiteLink) DelayVolumes() {
	l.BeforePut(func(key string) error {
		if strings.HasPrefix(key, "volumes/") {
			return objectstore.ErrTransient
		}
		return nil
	})
}

// SimPair returns an active site with volumes v0, v1, ... that hold 'a', and its standby.
func SimPair(t *testing.T, volumes int) (active, standby *SimSite) {
	bucket := objectstore.NewMem()
	active, standby = NewSimSite(t, bucket), NewSimSite(t, bucket)
	for i := range volumes {
		name := fmt.Sprint("v", i)
		CreateVolume(t, active.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN})
		active.Write(name, 'a')
	}
	NoError(t, active.Drain(t.Context()))
	NoError(t, ErrorOf(active.PublishSite(t.Context(), api.PublishSite{})))
	NoError(t, standby.Follow(false))
	return active, standby
}

func (s *SimSite) Follow(setAside bool) error {
	return ErrorOf(s.FollowSite(s.T.Context(), api.FollowSite{URL: s.Link.url, SetAside: setAside}))
}

func (s *SimSite) Named(name string) *volume.Volume {
	s.T.Helper()
	state := s.Parts.Catalog.State()
	if state.Volume(name) == nil {
		s.T.Fatalf("the site has no volume %s", name)
	}
	return s.VolumeByID(state.Volume(name).ID)
}

func (s *SimSite) Write(name string, b byte) {
	WriteBlocks(s.T, s.Named(name).Medium(), 0, bytes.Repeat([]byte{b}, 8192))
}

func (s *SimSite) Holds(name string, b byte) {
	s.T.Helper()
	if got := ReadBlocks(s.T, s.Named(name).Medium(), 0, 2); !bytes.Equal(got, bytes.Repeat([]byte{b}, 8192)) {
		s.T.Fatalf("volume %s holds %.8q, want %c", name, got, b)
	}
}

func (s *SimSite) StandbyStatus() api.Standby {
	status, err := s.Standby(s.T.Context())
	NoError(s.T, err)
	return status
}

func (s *SimSite) Promote() api.Promoted {
	s.T.Helper()
	p, err := s.PromoteSite(s.T.Context(), api.PromoteSite{})
	if err != nil || p.Failed > 0 {
		s.T.Fatalf("promotion: %+v, %v", p, err)
	}
	return p
}

// Refuse fails the puts of keys that contain part.
func (s *SimSite) Refuse(part string) (allow func()) {
	s.Link.BeforePut(func(key string) error {
		if strings.Contains(key, part) {
			return objectstore.ErrTransient
		}
		return nil
	})
	return func() { s.Link.Heal() }
}

func Simulated(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}
