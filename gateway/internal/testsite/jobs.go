package testsite

import (
	"cmp"
	"crypto/rand"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
)

// JobScene is the world of one case. The job must fail at site, which start sets.
type JobScene struct {
	*SimWorld
	Store objectstore.Bucket // of the site's bucket, if it is set before start
	Site  *WorldSite
	Node  *SimNode // the first
	Link  *SimLink // to the site's bucket
}

// Start installs a site with a master key, and without the scrub unless configure enables it.
func (s *JobScene) Start(nodes int, configure func(*config.Config)) *api.Client {
	b := s.NewBucket("first")
	b.Store = cmp.Or(s.Store, b.Store)
	s.Site = s.NewSite("a", SiteOptions{Bucket: b, Nodes: nodes, Keys: []string{strings.Repeat("1", 64)}, Configure: func(c *config.Config) {
		if c.Scrub.Disabled = true; configure != nil {
			configure(c)
		}
	}})
	s.Node, s.Link = s.Site.Nodes[0], s.Site.Link(b)
	return s.Node.Client
}

// Upload fills the start of the volume "v", and waits for the bucket.
func (s *JobScene) Upload(d *SimDisk, content byte) {
	d.MustFill(content)
	NoError(s.T, ErrorOf(s.Site.Client().WaitVolume(s.T.Context(), "v", api.WaitVolume{Level: "object"})))
}

// Deny refuses one kind of request for the keys that contain part.
func (l *SimLink) Deny(op objectstore.Op, part string) (cure func()) {
	l.Intercept(func(asked objectstore.Op, key string) error {
		return Either(asked == op && strings.Contains(key, part), objectstore.ErrDenied, nil)
	})
	return l.Heal
}

// Obstruct puts a directory in the place of a file in the first node's data directory. That stops root too.
func (s *JobScene) Obstruct(name string) (cure func()) {
	synctest.Wait() // a job may be writing that file
	path := filepath.Join(s.Node.Cfg.DataDir, name)
	NoError(s.T, cmp.Or(os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700)))
	return func() { NoError(s.T, os.RemoveAll(path)) }
}

// Await waits until a job is failing and its problem is open, or until neither is true.
func (s *JobScene) Await(name jobs.Name, failing bool) {
	s.T.Helper()
	id := cmp.Or(jobs.Kinds[name].Problem, "job_failing:"+string(name))
	for began, pause := time.Now(), time.Second; ; pause = min(2*pause, 30*time.Second) {
		all, jobsErr := s.Site.Client().Jobs(s.T.Context())
		health, err := s.Site.Client().Health(s.T.Context())
		NoError(s.T, cmp.Or(jobsErr, err))
		named := Those(all.Items, func(j api.Job) bool { return j.Name == string(name) })
		listed := slices.ContainsFunc(named, func(j api.Job) bool { return j.Error != "" && (j.State == api.JobFailing || !failing) })
		open := slices.ContainsFunc(health.Problems, func(p api.Problem) bool { return strings.HasPrefix(p.ID, id) })
		if listed == failing && open == failing {
			return
		} else if time.Since(began) > 90*time.Minute {
			s.T.Fatalf("want failing and %s open to be %t\njobs: %+v\nproblems: %+v\n%s", id, failing, named, health.Problems, s.Logs())
		}
		time.Sleep(pause)
	}
}

// StartWithData starts one node with the volume "v", and uploads twice.
func (s *JobScene) StartWithData(r api.CreateVolume, configure func(*config.Config)) *SimDisk {
	s.Start(1, configure)
	d := WorldDisk(s.Node, r)
	s.Upload(d, 'a')
	s.Upload(d, 'b')
	return d
}

// UploadNoise writes incompressible data, and waits for the bucket.
func (s *JobScene) UploadNoise(d *SimDisk, length int, offsets ...int64) {
	data := make([]byte, length)
	for _, off := range offsets {
		rand.Read(data)
		NoError(s.T, d.Write(off, data, false))
	}
	NoError(s.T, ErrorOf(s.Site.Client().WaitVolume(s.T.Context(), "v", api.WaitVolume{Level: "object"})))
}

// LoseLastUpload deletes the newest log object, has the gateway find out, and returns its key.
func (s *JobScene) LoseLastUpload() string {
	keys := Those(slices.Collect(maps.Keys(s.Link.Target.Objects())), func(key string) bool { return strings.Contains(key, "/log/") })
	key := slices.Max(keys)
	NoError(s.T, s.Link.Target.Raw().Delete(s.T.Context(), key))
	_, _ = s.Node.Client.VerifyVolume(s.T.Context(), "v") // it reports the loss
	return key
}

// WithoutReadCache makes relocations read the bucket.
func (s *JobScene) WithoutReadCache() {
	NoError(s.T, s.Node.Stop())
	cure := s.Node.BreakFiles("readcache")
	NoError(s.T, s.Node.Start())
	cure() // the disk stays out of use until the next start
}

// AddMirror gives the site the mirror "far", which deletes after a minute.
func (s *JobScene) AddMirror() *SimLink {
	c, far := s.Site.Client(), s.NewBucket("far")
	r := api.AddMirror{Name: "far", URL: far.URL}
	r.DeleteAfterSeconds = new(60.0)
	NoError(s.T, ErrorOf(c.AddMirror(s.T.Context(), r)))
	NoError(s.T, ErrorOf(c.WaitMirror(s.T.Context(), "far", api.WaitMirror{})))
	return s.Site.Link(far)
}

// StartMirrored starts a site with a mirror that has the volume "v". No host uses the volume.
func (s *JobScene) StartMirrored() (far *SimLink) {
	NoError(s.T, ErrorOf(s.Start(1, nil).CreateVolume(s.T.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
	return s.AddMirror()
}

func (s *JobScene) DeleteVolume(purge bool) {
	NoError(s.T, s.Site.Client().DeleteVolume(s.T.Context(), "v", api.DeleteVolume{Purge: purge}))
}

func (s *JobScene) Follow() {
	NoError(s.T, ErrorOf(s.Site.Client().FollowSite(s.T.Context(), api.FollowSite{URL: s.Link.Target.URL})))
	time.Sleep(5 * time.Second)
}

// DenyWholeListing refuses the listings that have no prefix.
func (l *SimLink) DenyWholeListing() (cure func()) {
	l.Intercept(func(op objectstore.Op, prefix string) error {
		return Either(op == objectstore.OpList && prefix == "", objectstore.ErrDenied, nil)
	})
	return l.Heal
}

// StartWithSnapshot starts a standalone node with the uploaded volume "v" and its snapshot "s".
func (s *JobScene) StartWithSnapshot() (*api.Client, *SimDisk) {
	c := s.Start(1, nil)
	d := WorldDisk(s.Node, api.CreateVolume{})
	s.Upload(d, 'a')
	NoError(s.T, ErrorOf(c.CreateSnapshot(s.T.Context(), "v", api.CreateSnapshot{Name: "s"})))
	s.Upload(d, 'b')
	return c, d
}

// Unmapped ends the session of WorldDisk, and deletes its target.
func (s *JobScene) Unmapped(d *SimDisk) {
	d.Session.Close()
	time.Sleep(time.Second)
	NoError(s.T, s.Node.Client.DeleteTarget(s.T.Context(), IQN))
}
