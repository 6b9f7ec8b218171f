package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// siteWatch sees a site as its operator and its hosts do: through the webhook, the metrics, and the
// time that commands take.
type siteWatch struct {
	test    *testing.T
	webhook string
	nodes   []*gatewayProcess
	began   time.Time
	samples []usageSample
	stuck   []string // IDs of problems that have failed the test by staying open

	mu     sync.Mutex
	phase  *sitePhase
	phases []*sitePhase // the first is the time without a new fault
	open   map[string]api.Problem
}

// sitePhase lasts from a fault until its problems have closed.
type sitePhase struct {
	name        string
	allowed     []api.ProblemCode
	seen        []api.ProblemCode
	took        time.Duration
	read, write time.Duration // the longest commands of healthy hosts
}

// usage is a sum over the nodes, by metric.
type usage map[string]float64

type usageSample struct {
	at time.Time
	usage
}

var usageMetrics = []string{"process_resident_memory_bytes", "go_memstats_next_gc_bytes", "go_goroutines", "process_open_fds"}

func newSiteWatch(t *testing.T) *siteWatch {
	w := &siteWatch{test: t, phase: &sitePhase{name: "no new fault"}, open: map[string]api.Problem{}}
	w.phases = append(w.phases, w.phase)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct {
			Event   string
			Problem api.Problem
		}
		if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
			t.Error(err)
		}
		w.noteProblem(message.Event, message.Problem)
	}))
	t.Cleanup(server.Close)
	w.webhook = server.URL
	return w
}

// aboutHosts reports whether a problem is about the paths of hosts. The run causes those for good:
// two hosts avoid one node, and another dies.
func aboutHosts(p api.Problem) bool { return len(p.Hosts) > 0 }

// noteProblem fails the test if a problem opens that the present fault does not explain.
func (w *siteWatch) noteProblem(event string, p api.Problem) {
	if aboutHosts(p) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if event == "closed" {
		delete(w.open, p.ID)
		return
	}
	if w.open[p.ID] = p; w.began.IsZero() || slices.Contains(w.phase.seen, p.Code) {
		return
	}
	if w.phase.seen = append(w.phase.seen, p.Code); !slices.Contains(w.phase.allowed, p.Code) {
		w.test.Errorf("after %v, while %s: %s: %s %s", w.elapsed(), w.phase.name, p.ID, p.Summary, p.Detail)
	}
}

func (w *siteWatch) noteCommand(read bool, took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if read {
		w.phase.read = max(w.phase.read, took)
	} else {
		w.phase.write = max(w.phase.write, took)
	}
}

func (w *siteWatch) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// begin starts the clock once the new site is healthy.
func (w *siteWatch) begin() {
	w.awaitHealth()
	w.locked(func() { w.began = time.Now() })
}

// end stops judging problems, because the test is about to take the site down.
func (w *siteWatch) end() {
	w.awaitHealth()
	w.locked(func() { w.began = time.Time{} })
}

func (w *siteWatch) elapsed() time.Duration { return time.Since(w.began).Round(time.Second) }

// runPhase runs a fault, which may open the allowed problems, and waits until all have closed.
func (w *siteWatch) runPhase(name string, allowed []api.ProblemCode, fault func()) {
	phase, began := &sitePhase{name: name, allowed: allowed}, time.Now()
	w.locked(func() { w.phase, w.phases = phase, append(w.phases, phase) })
	w.test.Logf("after %v, %s", w.elapsed(), name)
	fault()
	w.awaitHealth()
	w.locked(func() { w.phase, phase.took = w.phases[0], time.Since(began) })
}

// await fails the test after ten minutes, and lets it continue.
func (w *siteWatch) await(what string, is func() bool) {
	w.test.Helper()
	for end := time.Now().Add(10 * time.Minute); !is(); time.Sleep(time.Second) {
		if time.Now().After(end) {
			w.test.Errorf("timed out waiting until %s:\n%s", what, w.nodes[0].try("problem", "list").stdout)
			return
		}
	}
}

func (w *siteWatch) awaitProblem(code api.ProblemCode) {
	w.await("the webhook reports "+string(code), func() (seen bool) {
		w.locked(func() { seen = slices.Contains(w.phase.seen, code) })
		return seen
	})
}

// awaitHealth waits until no node lists a problem, and the webhook has been told so. A problem
// that stays open delays only one call.
func (w *siteWatch) awaitHealth() {
	var open []string
	w.await("all problems have closed", func() bool {
		w.locked(func() { open = slices.Collect(maps.Keys(w.open)) })
		for _, g := range w.nodes {
			for _, p := range problemsAt(g) {
				open = append(open, p.ID)
			}
		}
		open = slices.DeleteFunc(open, func(id string) bool { return slices.Contains(w.stuck, id) })
		return len(open) == 0
	})
	w.stuck = append(w.stuck, open...)
}

func problemsAt(g *gatewayProcess) []api.Problem {
	var health api.Health
	g.get(&health, "/v1/problems")
	return slices.DeleteFunc(health.Problems, aboutHosts)
}

// waitUntil samples the nodes until the run has lasted so long.
func (w *siteWatch) waitUntil(elapsed time.Duration) {
	for ; w.elapsed() < elapsed; time.Sleep(min(10*time.Second, elapsed-w.elapsed())) {
		sum := usage{}
		for _, g := range w.nodes {
			_, text := g.callAPI("GET", "/metrics", "")
			for _, name := range usageMetrics {
				_, rest, _ := strings.Cut(text, "\n"+name+" ")
				line, _, _ := strings.Cut(rest, "\n")
				value, err := strconv.ParseFloat(line, 64)
				if err != nil {
					g.t.Fatalf("%s: %v", name, err)
				}
				sum[name] += value
			}
		}
		w.samples = append(w.samples, usageSample{time.Now(), sum})
	}
}

// usageOfLast returns the medians of the latest samples.
func (w *siteWatch) usageOfLast(d time.Duration) usage {
	medians := usage{}
	for _, name := range usageMetrics {
		var values []float64
		for _, s := range w.samples {
			if time.Since(s.at) < d {
				values = append(values, s.usage[name])
			}
		}
		medians[name] = medianOf(values)
	}
	return medians
}

func medianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// checkUsage compares the end of the run with the minutes before it. Goroutines and descriptors are
// also compared with an early time, when the caches in memory are still filling.
func (w *siteWatch) checkUsage(early, late, last usage) {
	for _, name := range slices.Sorted(maps.Keys(last)) {
		w.test.Logf("campaign: %s of all nodes: %.0f early, %.0f late, %.0f at the end", name, early[name], late[name], last[name])
		isMemory := strings.HasSuffix(name, "_bytes")
		if last[name] > 1.1*late[name] || !isMemory && last[name] > 1.25*early[name] {
			w.test.Errorf("%s does not level off", name)
		}
	}
}

func (w *siteWatch) report() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var text strings.Builder
	for _, p := range w.phases {
		fmt.Fprintf(&text, "%s (%v): longest write %v, longest read %v, problems %v\n",
			p.name, p.took.Round(time.Second), p.write.Round(10*time.Millisecond), p.read.Round(10*time.Millisecond), p.seen)
	}
	return text.String()
}
