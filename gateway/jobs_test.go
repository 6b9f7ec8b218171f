package gateway_test

import (
	"cmp"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

// jobCases holds, for each job, a function that makes its real work fail and returns the cure.
type jobCases map[jobs.Name]func(s *JobScene) (cure func())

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
			RunWorld(t, 1, func(w *SimWorld) {
				s := &JobScene{SimWorld: w}
				cure := cases[name](s)
				s.Await(name, true)
				cure()
				s.Await(name, false)
			})
		})
	}
}

// The site has every protection on, so that each kind of job meets the outage.
func TestOutageOpensOneProblem(t *testing.T) {
	for name, fault := range map[string]error{"unreachable": ErrSimOutage, "denied": objectstore.ErrDenied} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, ctx, s := w.T, w.T.Context(), &JobScene{SimWorld: w, Store: buckettest.NewLocked(1)}
				c := s.Start(1, func(c *config.Config) {
					c.Scrub = config.Scrub{Interval: 5 * time.Minute}
					c.GC.KeepTombstones, c.Cost.MonthlyBudget = 7*time.Minute, new(100.0)
				})
				d := WorldDisk(s.Node, api.CreateVolume{Encrypt: true, HistorySeconds: 120})
				NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: w.NewBucket("far").URL})))
				NoError(t, ErrorOf(c.PublishSite(ctx, api.PublishSite{})))
				s.Upload(d, 'a')
				s.Upload(d, 'b')
				s.Link.Intercept(func(objectstore.Op, string) error { return fault })
				d.MustFill('c')
				seen, waited := map[api.ProblemCode]bool{}, map[string]bool{}
				watch := func(d time.Duration) (open []api.Problem) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
						health, err := c.Health(ctx)
						all, jobsErr := c.Jobs(ctx)
						NoError(t, cmp.Or(err, jobsErr))
						open = Those(health.Problems, func(p api.Problem) bool { return p.Severity != api.SeverityNotice })
						for _, p := range open {
							seen[p.Code] = true
						}
						for _, j := range Those(all.Items, func(j api.Job) bool { return j.State == api.JobWaiting }) {
							waited[j.Name] = true
						}
					}
					return open
				}
				during := Those(watch(8*time.Minute), func(p api.Problem) bool { return p.Code != api.ProblemStandbyBehind })
				s.Link.Heal()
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
	RunWorld(t, 1, func(w *SimWorld) {
		s := &JobScene{SimWorld: w}
		cure := nodeJobCases["meter"](s)
		s.Await("meter", true)
		ProblemStays(w.T, s.Node.Gateway(), "job_failing:meter", 20*time.Second)
		NoError(w.T, cmp.Or(s.Node.Stop(), s.Node.Start()))
		ProblemStays(w.T, s.Node.Gateway(), "job_failing:meter", 3*time.Minute)
		metrics := httptest.NewRecorder()
		s.Node.Gateway().Metrics().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		for _, want := range []string{`isergate_jobs_failing{name="meter"} 1`, `isergate_jobs_failing{name="charts"} 0`} {
			if !strings.Contains(metrics.Body.String(), want) {
				w.T.Errorf("the metrics lack %s", want)
			}
		}
		cure()
		s.Await("meter", false)
	})
}
