package testsite

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/admin/siteconfig"
	"github.com/isergate/isergate/gateway/internal/admin/switchover"
	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// SitePair is site a, whose volume v holds 'a' at LUN 0, and its standby b.
type SitePair struct {
	*SimWorld
	Bucket *SimBucket
	A, B   *WorldSite
	Disk   *SimDisk
}

var SharedKey = SiteOptions{Keys: []string{strings.Repeat("1", 64)}}

func RunPair(t *testing.T, o SiteOptions, test func(t *testing.T, p *SitePair)) {
	RunWorld(t, 1, func(w *SimWorld) {
		o.Bucket = w.NewBucket("first")
		p := &SitePair{SimWorld: w, Bucket: o.Bucket, A: w.NewSite("a", o)}
		o.Nodes = 1
		p.B, p.Disk = w.NewSite("b", o), WorldDisk(p.A.Nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: o.Keys != nil})
		p.Store('a')
		NoError(w.T, ErrorOf(p.A.Client().PublishSite(w.T.Context(), api.PublishSite{})))
		NoError(w.T, ErrorOf(p.B.Client().FollowSite(w.T.Context(), api.FollowSite{URL: p.Bucket.URL})))
		test(w.T, p)
	})
}

func (p *SitePair) Store(content byte) {
	p.Disk.MustFill(content)
	NoError(p.T, p.A.Client().Drain(p.T.Context()))
}

func (p *SitePair) Create(s *WorldSite, name, target string) {
	NoError(p.T, ErrorOf(s.Client().CreateVolume(p.T.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Target: target})))
}

func (p *SitePair) HandOver(s *WorldSite) error {
	return ErrorOf(s.Client().HandOverSite(p.T.Context(), api.HandOverSite{Force: true, TimeoutSeconds: 60}))
}

func (p *SitePair) Promote(s *WorldSite, r api.PromoteSite) api.Promoted {
	p.T.Helper()
	out, err := s.Client().PromoteSite(p.T.Context(), r)
	NoError(p.T, err)
	return out
}

func (p *SitePair) SwitchOver(from, to *WorldSite) api.Promoted {
	p.T.Helper()
	NoError(p.T, p.HandOver(from))
	return p.Promote(to, api.PromoteSite{})
}

func (p *SitePair) WantProblem(s *WorldSite, code api.ProblemCode, open bool) {
	p.T.Helper()
	if found := ProblemOf(p.T, s.Nodes[0].Gateway(), code); (found != nil) != open {
		p.T.Fatalf("problem %s at site %s: %+v", code, s.Name, found)
	}
}

// RollBackVolumes puts the volumes' objects back, and keeps the site records.
func (p *SitePair) RollBackVolumes(to SimBackup) {
	mixed := p.Bucket.Backup()
	maps.DeleteFunc(mixed, func(key string, _ []byte) bool { return strings.HasPrefix(key, "volumes/") && to[key] == nil })
	p.Bucket.RollBack(mixed)
}

// Drill restores v at a third site, and overwrites it there.
func (p *SitePair) Drill() {
	c, ctx := p.NewSite("c", p.B.Options), p.T.Context()
	NoError(p.T, ErrorOf(c.Client().RestoreVolume(ctx, api.RestoreVolume{From: p.Bucket.URL, Volume: "v", Force: true})))
	p.MapAt(c).MustFill('x')
	NoError(p.T, c.Client().Drain(ctx))
	c.Crash()
}

// MapAt attaches a restored volume v.
func (p *SitePair) MapAt(s *WorldSite) *SimDisk {
	NoError(p.T, ErrorOf(s.Client().CreateTarget(p.T.Context(), api.CreateTarget{Name: IQN})))
	NoError(p.T, ErrorOf(s.Client().MapLUN(p.T.Context(), IQN, api.MapLUN{Volume: "v"})))
	session, err := p.Disk.Session.Host.Login(s.Nodes[0], IQN)
	NoError(p.T, err)
	d, err := session.Attach(0)
	NoError(p.T, err)
	return d
}

// SiteOnCopy returns an empty site whose bucket has what "bucket copy" would take from another.
func (p *SitePair) SiteOnCopy(of *SimBucket) *WorldSite {
	objects, o := of.Backup(), p.B.Options
	maps.DeleteFunc(objects, func(key string, _ []byte) bool { return strings.HasPrefix(key, "mirror") })
	o.Bucket = p.NewBucket("copy")
	o.Bucket.RollBack(objects)
	return p.NewSite("test", o)
}

func (p *SitePair) AddCurrentMirror(name string) *SimBucket {
	b := p.NewBucket(name)
	NoError(p.T, ErrorOf(p.A.Client().AddMirror(p.T.Context(), api.AddMirror{Name: name, URL: b.URL})))
	NoError(p.T, ErrorOf(p.A.Client().WaitMirror(p.T.Context(), name, api.WaitMirror{})))
	time.Sleep(RecordDelay)
	return b
}

// Spare creates an unmapped volume with snapshot s at site a, and returns its UUID.
func (p *SitePair) Spare(name string) string {
	v, err := p.A.Client().CreateVolume(p.T.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Encrypt: p.A.Options.Keys != nil})
	NoError(p.T, err)
	NoError(p.T, ErrorOf(p.A.Client().CreateSnapshot(p.T.Context(), name, api.CreateSnapshot{Name: "s"})))
	return v.UUID
}

func (p *SitePair) Upload(id string) {
	NoError(p.T, ErrorOf(p.A.Client().WaitVolume(p.T.Context(), id, api.WaitVolume{Level: "object"})))
}

func (p *SitePair) WantPurged(id string, want bool) {
	p.T.Helper()
	_, err := volumelog.Inspect(p.T.Context(), p.Bucket.Raw(), uuid.MustParse(id), false)
	if want && !errors.Is(err, volumelog.ErrPurged) || !want && err != nil {
		p.T.Fatalf("volume %s: %v, want purged: %v", id, err, want)
	}
}

// StartPair starts an active site with the volume "v", and a standby, at which the job must fail.
func (s *JobScene) StartPair() *SitePair {
	s.Start(1, nil)
	p := &SitePair{SimWorld: s.SimWorld, Bucket: s.Site.Options.Bucket, A: s.Site, Disk: WorldDisk(s.Node, api.CreateVolume{BlockSize: 4096})}
	p.B = s.NewSite("b", p.A.Options)
	p.Store('a')
	NoError(s.T, ErrorOf(p.A.Client().PublishSite(s.T.Context(), api.PublishSite{})))
	s.Site, s.Node, s.Link = p.B, p.B.Nodes[0], p.B.Link(p.Bucket)
	return p
}

// RecordDelay is the time in which a change reaches the record.
const RecordDelay = 5 * time.Second

// RunLoneSite is RunPair without a standby: b is an empty node with the same bucket and keys.
func RunLoneSite(t *testing.T, o SiteOptions, test func(t *testing.T, p *SitePair)) {
	RunWorld(t, 1, func(w *SimWorld) {
		o.Bucket = w.NewBucket("first")
		p := &SitePair{SimWorld: w, Bucket: o.Bucket, A: w.NewSite("a", o)}
		o.Nodes = 1
		p.B, p.Disk = w.NewSite("b", o), WorldDisk(p.A.Nodes[0], api.CreateVolume{BlockSize: 4096, Encrypt: o.Keys != nil})
		p.Store('a')
		time.Sleep(RecordDelay)
		test(w.T, p)
	})
}

func (p *SitePair) Rebuild(s *WorldSite, r api.RebuildSite, force bool) (api.Promoted, error) {
	out, err := s.Client().PromoteSite(p.T.Context(), api.PromoteSite{Rebuild: &r, Force: force})
	if err == nil && out.Failed > 0 {
		err = fmt.Errorf("%+v", out)
	}
	return out, err
}

func (p *SitePair) DrillBucket(b objectstore.Bucket) gateway.DrillResult {
	p.T.Helper()
	keys := p.B.Nodes[0].Gateway().Parts.Keys
	record, err := switchover.FindRecord(p.T.Context(), b, keys, "", uuid.Nil)
	NoError(p.T, err)
	return seam.Examine(p.T.Context(), b, keys, record).(gateway.DrillResult)
}

// Furnish gives site a one of everything that a rebuild brings back, and returns a check of that.
func (p *SitePair) Furnish(far *SimBucket) (check func(*WorldSite)) {
	t, ctx, a := p.T, p.T.Context(), p.A.Client()
	valid := p.Token(p.A, "driver")
	NoError(t, ErrorOf(a.CreateVolume(ctx, api.CreateVolume{Name: "db", SizeBytes: 1 << 20, Encrypt: true, Labels: &api.Labels{"tier": "gold"}})))
	NoError(t, ErrorOf(a.ProtectVolume(ctx, "db")))
	NoError(t, ErrorOf(a.AddHost(ctx, "db1", api.AddHost{Initiator: "iqn.2026-11.com.example:db1", Transport: "tcp"})))
	NoError(t, ErrorOf(a.AttachVolume(ctx, "db", "db1", api.AttachVolume{})))
	NoError(t, ErrorOf(a.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "auto", Volumes: []string{"db", "v"}, EverySeconds: 3600, Keep: 3}})))
	NoError(t, ErrorOf(a.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL})))
	NoError(t, ErrorOf(a.WaitMirror(ctx, "far", api.WaitMirror{})))
	time.Sleep(RecordDelay)
	want, secrets := siteconfig.Export(new(p.A.Nodes[0].Gateway().Parts.Catalog.State()))
	return func(s *WorldSite) {
		t.Helper()
		got, gotSecrets := siteconfig.Export(new(s.Nodes[0].Gateway().Parts.Catalog.State()))
		if !reflect.DeepEqual(got.Targets, want.Targets) || !reflect.DeepEqual(got.Hosts, want.Hosts) || !reflect.DeepEqual(got.Schedules, want.Schedules) {
			t.Errorf("the site has\n%+v\ninstead of\n%+v", got, want)
		}
		if len(secrets) == 0 || !reflect.DeepEqual(gotSecrets, secrets) || !valid(s) {
			t.Error("a CHAP secret or the token is lost")
		}
		if db, err := s.Client().Volume(ctx, "db"); err != nil || !db.Protected || db.Labels["tier"] != "gold" {
			t.Errorf("%+v, %v", db, err)
		}
	}
}

func (p *SitePair) WantChecked(volume string, results ...string) {
	p.T.Helper()
	time.Sleep(2 * RecordDelay)
	got, err := p.A.Client().CheckRecovery(p.T.Context(), volume)
	if err != nil || !slices.EqualFunc(got.Checks, results, func(c api.RecoveryCheck, want string) bool { return c.Result == want }) {
		p.T.Fatalf("%+v, %v; want %q", got, err, results)
	}
}

func (p *SitePair) Token(s *WorldSite, name string) (validAt func(*WorldSite) bool) {
	token, err := s.Client().CreateAccessToken(p.T.Context(), api.CreateAccessToken{Name: name, Role: api.RoleOperator})
	NoError(p.T, err)
	return func(s *WorldSite) bool {
		_, ok := admin.Authenticate(s.Nodes[0].Gateway().Parts.Service, token.Secret, "")
		return ok
	}
}
