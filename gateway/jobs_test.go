package gateway

import (
	"cmp"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

// jobCases holds, for each job, a function that makes its real work fail and returns the cure.
type jobCases map[jobs.Name]func(s *jobScene) (cure func())

// jobScene is the world of one case. The job must fail at site, which start sets.
type jobScene struct {
	*simWorld
	store objectstore.Bucket // of the site's bucket, if it is set before start
	site  *worldSite
	node  *simNode // the first
	link  *simLink // to the site's bucket
}

// start installs a site with a master key, and without the scrub unless configure enables it.
func (s *jobScene) start(nodes int, configure func(*config.Config)) *api.Client {
	b := s.newBucket("first")
	b.store = cmp.Or(s.store, b.store)
	s.site = s.newSite("a", siteOptions{bucket: b, nodes: nodes, keys: []string{strings.Repeat("1", 64)}, configure: func(c *config.Config) {
		if c.Scrub.Disabled = true; configure != nil {
			configure(c)
		}
	}})
	s.node, s.link = s.site.nodes[0], s.site.link(b)
	return s.node.client
}

// upload fills the start of the volume "v", and waits for the bucket.
func (s *jobScene) upload(d *simDisk, content byte) {
	d.mustFill(content)
	noError(s.t, errorOf(s.site.client().WaitVolume(s.t.Context(), "v", api.WaitVolume{Level: "object"})))
}

// deny refuses one kind of request for the keys that contain part.
func (l *simLink) deny(op objectstore.Op, part string) (cure func()) {
	l.intercept(func(asked objectstore.Op, key string) error {
		return either(asked == op && strings.Contains(key, part), objectstore.ErrDenied, nil)
	})
	return l.heal
}

// obstruct puts a directory in the place of a file in the first node's data directory. That stops root too.
func (s *jobScene) obstruct(name string) (cure func()) {
	path := filepath.Join(s.node.cfg.DataDir, name)
	noError(s.t, cmp.Or(os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700)))
	return func() { noError(s.t, os.RemoveAll(path)) }
}

// await waits until a job is failing and its problem is open, or until neither is true.
func (s *jobScene) await(name jobs.Name, failing bool) {
	s.t.Helper()
	id := cmp.Or(jobs.Kinds[name].Problem, "job_failing:"+string(name))
	for began, pause := time.Now(), time.Second; ; pause = min(2*pause, 30*time.Second) {
		all, jobsErr := s.site.client().Jobs(s.t.Context())
		health, err := s.site.client().Health(s.t.Context())
		noError(s.t, cmp.Or(jobsErr, err))
		named := those(all.Items, func(j api.Job) bool { return j.Name == string(name) })
		listed := slices.ContainsFunc(named, func(j api.Job) bool { return j.Error != "" && (j.State == api.JobFailing || !failing) })
		open := slices.ContainsFunc(health.Problems, func(p api.Problem) bool { return strings.HasPrefix(p.ID, id) })
		if listed == failing && open == failing {
			return
		} else if time.Since(began) > 90*time.Minute {
			s.t.Fatalf("want failing and %s open to be %t\njobs: %+v\nproblems: %+v\n%s", id, failing, named, health.Problems, s.logs())
		}
		time.Sleep(pause)
	}
}

func TestEveryJobReportsItsFailure(t *testing.T) {
	cases := jobCases{}
	for _, part := range []jobCases{nodeJobCases, engineJobCases, volumeJobCases, mirrorJobCases} {
		maps.Copy(cases, part)
	}
	if got, want := slices.Sorted(maps.Keys(cases)), slices.Sorted(maps.Keys(jobs.Kinds)); !slices.Equal(got, want) {
		t.Errorf("there are cases for\n%v\nbut the jobs are\n%v", got, want)
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		t.Run(string(name), func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				s := &jobScene{simWorld: w}
				cure := cases[name](s)
				s.await(name, true)
				cure()
				s.await(name, false)
			})
		})
	}
}

// The site has every protection on, so that each kind of job meets the outage.
func TestOutageOpensOneProblem(t *testing.T) {
	for name, fault := range map[string]error{"unreachable": errSimOutage, "denied": objectstore.ErrDenied} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				t, ctx, s := w.t, w.t.Context(), &jobScene{simWorld: w, store: buckettest.NewLocked(1)}
				c := s.start(1, func(c *config.Config) {
					c.Scrub = config.Scrub{Interval: 5 * time.Minute}
					c.GC.KeepTombstones, c.Cost.MonthlyBudget = 7*time.Minute, new(100.0)
				})
				d := worldDisk(s.node, api.CreateVolume{Encrypt: true, HistorySeconds: 120})
				noError(t, errorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: w.newBucket("far").url})))
				noError(t, errorOf(c.PublishSite(ctx, api.PublishSite{})))
				s.upload(d, 'a')
				s.upload(d, 'b')
				s.link.intercept(func(objectstore.Op, string) error { return fault })
				d.mustFill('c')
				seen, waited := map[api.ProblemCode]bool{}, map[string]bool{}
				watch := func(d time.Duration) (open []api.Problem) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
						health, err := c.Health(ctx)
						all, jobsErr := c.Jobs(ctx)
						noError(t, cmp.Or(err, jobsErr))
						open = those(health.Problems, func(p api.Problem) bool { return p.Severity != api.SeverityNotice })
						for _, p := range open {
							seen[p.Code] = true
						}
						for _, j := range those(all.Items, func(j api.Job) bool { return j.State == api.JobWaiting }) {
							waited[j.Name] = true
						}
					}
					return open
				}
				during := those(watch(8*time.Minute), func(p api.Problem) bool { return p.Code != api.ProblemStandbyBehind })
				s.link.heal()
				after := watch(4 * time.Minute)
				// The standby and the mirror really lack data, until they have caught up.
				delete(seen, api.ProblemStandbyBehind)
				delete(seen, api.ProblemMirrorBehind)
				if len(during) != 1 || len(after) > 0 || len(seen) != 1 || !seen[api.ProblemBucketUnreachable] || len(waited) < 2 {
					t.Errorf("problems %v, with the waiting jobs %v\nduring the outage: %+v\nafterwards: %+v", seen, waited, during, after)
				}
			})
		})
	}
}

func TestJobProblemOutlastsRestart(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := &jobScene{simWorld: w}
		cure := nodeJobCases["meter"](s)
		s.await("meter", true)
		problemStays(w.t, s.node.gateway(), "job_failing:meter", 20*time.Second)
		noError(w.t, cmp.Or(s.node.stop(), s.node.start()))
		problemStays(w.t, s.node.gateway(), "job_failing:meter", 3*time.Minute)
		metrics := httptest.NewRecorder()
		s.node.gateway().Metrics().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		for _, want := range []string{`isergate_jobs_failing{name="meter"} 1`, `isergate_jobs_failing{name="charts"} 0`} {
			if !strings.Contains(metrics.Body.String(), want) {
				w.t.Errorf("the metrics lack %s", want)
			}
		}
		cure()
		s.await("meter", false)
	})
}
