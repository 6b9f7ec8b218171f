package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/internal/testtier"
)

const alertRulesFile = repoRoot + "/deploy/prometheus/alerts.yaml"

type alertRule struct {
	Alert, Expr string
	Annotations struct{ Runbook string }
}

func fileText(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func alertRules(t *testing.T) []alertRule {
	var file struct{ Groups []struct{ Rules []alertRule } }
	if err := yaml.Unmarshal([]byte(fileText(t, alertRulesFile)), &file); err != nil || len(file.Groups) != 1 {
		t.Fatalf("%d rule groups: %v", len(file.Groups), err)
	}
	return file.Groups[0].Rules
}

// grafanaQueries returns the queries of all panels and variables, with the variables expanded.
func grafanaQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels     []struct{ Targets []struct{ Expr string } }
		Templating struct {
			List []struct{ Type, Query string }
		}
	}
	text := strings.NewReplacer("$job", "isergate", "$volume", ".+", "$__rate_interval", "5m").
		Replace(fileText(t, repoRoot+"/deploy/grafana/isergate.json"))
	if err := json.Unmarshal([]byte(text), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("%d panels: %v", len(dashboard.Panels), err)
	}
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, target.Expr)
		}
	}
	labelValues := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			queries = append(queries, labelValues.ReplaceAllString(v.Query, `$1 and on ($2) {$2!=""}`))
		}
	}
	return queries
}

func TestAlertRules(t *testing.T) {
	t.Parallel()
	const cases = "testdata/alerts_test.yaml"
	runbook, tested := fileText(t, repoRoot+"/docs/runbook.md"), fileText(t, cases)
	for _, r := range alertRules(t) {
		_, anchor, _ := strings.Cut(r.Annotations.Runbook, "/runbook.md#")
		anchors := []string{anchor}
		if anchor == "{{ $labels.code }}" {
			anchors = nil
			for _, m := range regexp.MustCompile(`code=~?"(.*?)"`).FindAllStringSubmatch(r.Expr, -1) {
				anchors = append(anchors, strings.Split(m[1], "|")...)
			}
		}
		for _, anchor := range anchors {
			_, entry, _ := strings.Cut(strings.ToLower(runbook), "\n## "+anchor+"\n")
			if entry, _, _ = strings.Cut(entry, "\n## "); entry == "" || !strings.Contains(anchor+entry, strings.ToLower(r.Alert)) {
				t.Errorf("%s links to %q, which is no runbook entry for it", r.Alert, anchor)
			}
		}
		if !strings.Contains(tested, "- alertname: "+r.Alert+"\n") {
			t.Errorf("%s has no case in %s", r.Alert, cases)
		}
	}
	testtier.System.Need(t, "promtool")
	must(t, "promtool", "test", "rules", cases)
}

// prometheusServer is a Prometheus process that evaluates the alert rules.
type prometheusServer struct {
	t       *testing.T
	address string
}

func startPrometheus(t *testing.T, targets []string) prometheusServer {
	p, dir := prometheusServer{t, freeAddress(t)}, t.TempDir()
	rules, err := filepath.Abs(alertRulesFile)
	if err != nil {
		t.Fatal(err)
	}
	config := fmt.Appendf(nil, `
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
scrape_configs: [{job_name: isergate, static_configs: [{targets: ["%s"]}]}]
`, rules, strings.Join(targets, `", "`))
	if err := os.WriteFile(dir+"/config", config, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file", dir+"/config",
		"--storage.tsdb.path", dir+"/data", "--web.listen-address", p.address, "--log.level", "warn")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return p
}

// hasData reports whether a query returns a number. An invalid query fails the test.
func (p prometheusServer) hasData(query string) bool {
	resp, err := http.PostForm("http://"+p.address+"/api/v1/query", url.Values{"query": {"(" + query + ") > -Inf"}})
	if err != nil {
		return false // not listening yet
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusServiceUnavailable {
		return false
	}
	var reply struct {
		Error string
		Data  struct{ Result []any }
	}
	if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil || reply.Error != "" {
		p.t.Fatalf("%s: %s (%v)", query, reply.Error, err)
	}
	return len(reply.Data.Result) > 0
}

// await repeats step until each query has returned data.
func (p prometheusServer) await(step func(), queries ...string) {
	p.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(500 * time.Millisecond) {
		step()
		if queries = slices.DeleteFunc(queries, p.hasData); len(queries) == 0 {
			return
		}
		if time.Now().After(end) {
			p.t.Fatalf("no data for:\n%s", strings.Join(queries, "\n"))
		}
	}
}

// Every dashboard query, and every series that a rule selects, has data in a real cluster. Faults
// activate their alerts and repairs clear them. TestAlertRules covers the delay until they fire.
func TestPrometheusScrapesCluster(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "prometheus", "qemu-io")
	targets := []string{freeAddress(t), freeAddress(t), freeAddress(t)}
	p := startPrometheus(t, targets)
	bucket := t.TempDir()
	instances := targets // only the first has histograms per volume
	c := startNodes(t, "file://"+bucket, len(targets), nil, func(g *gatewayProcess) {
		config := fmt.Appendf(nil, "%smetrics: {listen: %q, no_volume_histograms: %v}\n", smallCache, targets[0], targets[0] != instances[0])
		targets = targets[1:]
		if err := os.WriteFile(g.dir+"/isergate.yaml", config, 0o600); err != nil {
			t.Fatal(err)
		}
	})
	c.create()
	owner := c.owner("crash")
	owner.run("volume", "set", "crash", "--cache", "pinned")
	owner.run("snapshot", "schedule", "create", "crash", "weekly", "--every", "1w", "--keep", "1")
	_, _, logout, err := c.opener()(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer logout()
	idle := func() {}
	work := func() {
		must(t, "qemu-io", "-f", "raw", "-c", "read 0 64k", "-c", "write 1M 128k", owner.url(crashTarget, 0))
	}
	rename := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	active := func(alert string) string { return `ALERTS{alertname="Isergate` + alert + `"}` }
	// A failover may fail a command, which stays in that rule's window for ten minutes.
	const healthy = `sum(up) == 3 unless on () ALERTS{alertname!="IsergateVolumeErrors"}`

	must(t, "qemu-io", "-f", "raw", "-c", "write 0 64k", owner.url(crashTarget, 0))
	owner.run("volume", "wait", "crash", "--level", "object")
	owner.run("volume", "gc", "crash", "--dry-run") // measures the bucket
	p.await(work, healthy, `rate(isergate_volume_cache_hit_bytes_total[5m]) > 0`)

	queries := grafanaQueries(t)
	latency := queries[slices.IndexFunc(queries, func(q string) bool { return strings.Contains(q, "isergate_command_duration") })]
	for i, instance := range instances {
		read := func() { must(t, "qemu-io", "-f", "raw", "-c", "read 0 4k", c.all[i].url(crashTarget, 0)) }
		p.await(read, strings.Replace(latency, "job=", fmt.Sprintf("instance=%q,job=", instance), 1))
	}

	rename(bucket, bucket+".away")
	selector := regexp.MustCompile(`\b(isergate_\w+|process_\w+|up)\b(\{.*?\})?`)
	for _, r := range alertRules(t) {
		queries = append(queries, "("+r.Expr+") or vector(0)") // valid, whether active or not
		queries = append(queries, selector.FindAllString(r.Expr, -1)...)
	}
	t.Logf("checking %d queries", len(queries))
	p.await(work, append(queries, active("ObjectStoreDown"), active("DirtyBudgetFilling"))...)
	rename(bucket+".away", bucket)
	if !testtier.Long.On() {
		return
	}

	owner.kill()
	p.await(idle, active("NodeDown"), active("ReplicasOutOfSync"))
	owner.start()
	p.await(idle, healthy)
}
