package gateway_test

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

var nodeJobCases = jobCases{
	"catalogue": func(s *JobScene) func() {
		c := s.Start(1, nil)
		cure := s.Obstruct("catalog.new")
		if ErrorOf(c.CreateTarget(s.T.Context(), api.CreateTarget{Name: IQN})) == nil {
			s.T.Fatal("the catalogue was changed")
		}
		return cure
	},
	"charts": func(s *JobScene) func() {
		s.Start(1, nil)
		dir := filepath.Join(s.Node.Cfg.DataDir, "charts")
		NoError(s.T, cmp.Or(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)))
		return func() { NoError(s.T, os.Remove(dir)) }
	},
	"cluster-join": func(s *JobScene) func() {
		c := s.Start(1, func(c *config.Config) { c.Cluster.TokenFile = filepath.Join(s.T.TempDir(), "missing") })
		return func() { NoError(s.T, ErrorOf(c.CreateTarget(s.T.Context(), api.CreateTarget{Name: IQN}))) }
	},
	"cluster-snapshots": func(s *JobScene) func() {
		NoError(s.T, s.Start(1, nil).InitCluster(s.T.Context()))
		time.Sleep(10 * time.Second)
		dirs, err := filepath.Glob(filepath.Join(s.Node.Cfg.DataDir, "cluster/*/snapshots"))
		if len(dirs) != 1 {
			s.T.Fatal(dirs, err)
		}
		NoError(s.T, cmp.Or(os.Rename(dirs[0], dirs[0]+".away"), os.WriteFile(dirs[0], nil, 0o600)))
		return func() { NoError(s.T, cmp.Or(os.Remove(dirs[0]), os.Rename(dirs[0]+".away", dirs[0]))) }
	},
	"cost-estimate": func(s *JobScene) func() {
		s.Start(1, func(c *config.Config) { c.Cost.MonthlyBudget = new(100.0) })
		return s.Link.DenyWholeListing()
	},
	"directories": func(s *JobScene) func() {
		s.Start(1, nil)
		maps := filepath.Join(s.Node.Cfg.DataDir, "maps")
		NoError(s.T, os.WriteFile(maps, nil, 0o600)) // not even root can enter it
		return func() { NoError(s.T, os.Remove(maps)) }
	},
	"health-records": func(s *JobScene) func() {
		c := s.Start(1, nil)
		cure := s.Obstruct("health")
		_, _ = c.SilenceProblem(s.T.Context(), "pin_failed", api.SilenceProblem{DurationSeconds: 60}) // it stays in memory
		return cure
	},
	"lock-check": func(s *JobScene) func() {
		s.Store = buckettest.NewLocked(30)
		s.Start(1, nil)
		return s.Link.DenyWholeListing()
	},
	"lock-extension": func(s *JobScene) func() {
		store := buckettest.NewLocked(30)
		store.Fail(objectstore.ErrDenied, objectstore.ErrDenied)
		s.Store = store
		s.Start(1, func(c *config.Config) { c.Bucket.ExtendLocks = true })
		s.Upload(WorldDisk(s.Node, api.CreateVolume{}), 'a')
		return func() { store.Fail(nil, nil) }
	},
	"master-keys": func(s *JobScene) func() {
		file := filepath.Join(s.T.TempDir(), "key")
		s.Start(1, func(c *config.Config) { c.Encryption = config.Encryption{KeyCommand: "cat " + file + " 2>/dev/null"} })
		return func() { NoError(s.T, os.WriteFile(file, []byte(strings.Repeat("1", 64)), 0o600)) }
	},
	"meter": func(s *JobScene) func() {
		s.Start(1, nil)
		return s.Obstruct("meter.json.gz")
	},
	"site-settings": func(s *JobScene) func() {
		NoError(s.T, s.Start(1, nil).InitCluster(s.T.Context()))
		time.Sleep(10 * time.Second)
		cure := s.Obstruct("catalog.new")
		s.Site.MustChange(Setting("deletion_delay=1d"))
		return cure
	},
	"token-use": func(s *JobScene) func() {
		token, err := s.Start(1, nil).CreateAccessToken(s.T.Context(), api.CreateAccessToken{Name: "t", Role: api.RoleViewer})
		NoError(s.T, err)
		if _, ok := admin.Authenticate(s.Node.Gateway().Parts.Service, token.Secret, ""); !ok {
			s.T.Fatal("the token is refused")
		}
		return s.Obstruct("catalog.new")
	},
	"tombstone-expiry": func(s *JobScene) func() {
		c := s.Start(1, func(c *config.Config) { c.GC.KeepTombstones = time.Hour })
		d := WorldDisk(s.Node, api.CreateVolume{})
		s.Upload(d, 'a')
		d.Session.Close()
		time.Sleep(time.Second)
		NoError(s.T, c.DeleteTarget(s.T.Context(), IQN))
		NoError(s.T, c.DeleteVolume(s.T.Context(), "v", api.DeleteVolume{Purge: true}))
		time.Sleep(time.Minute)
		return s.Link.Deny(objectstore.OpDelete, "")
	},
}

func TestUnwritableDirectoryOpensOneProblem(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := &JobScene{SimWorld: w}
		nodeJobCases["directories"](s)
		s.Obstruct("meter.json.gz.new")
		time.Sleep(gateway.MeterSaveEvery + 3*time.Minute)
		g := s.Node.Gateway()
		waiting := Those(g.Parts.Jobs.All(), func(j jobs.Status) bool { return j.Waiting })
		if failing := g.Parts.Jobs.Failing(); len(failing) != 1 || failing[0].Name != "directories" || len(waiting) != 1 {
			w.T.Errorf("failing %+v, waiting %+v", failing, waiting)
		}
	})
}
