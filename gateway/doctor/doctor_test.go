package doctor

import (
	"net"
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
	"github.com/isergate/isergate/gateway/units"
)

// expect asserts that one of the findings has the result and mentions the text.
func expect(t *testing.T, result Result, text string, found ...Finding) {
	t.Helper()
	if !slices.ContainsFunc(found, func(f Finding) bool {
		return f.Result == result && strings.Contains(f.Detail+f.Remedy, text) && (f.Remedy == "") == (result == OK)
	}) {
		t.Errorf("want %s with %q, got %q", result, text, found)
	}
}

func TestRunBeforeFirstStartCreatesNothing(t *testing.T) {
	dir := t.TempDir()
	c := config.Config{DataDir: filepath.Join(dir, "d"), Cache: config.Cache{ReadCache: 64 * units.TiB}}
	if faults := c.Complete(); faults != nil {
		t.Fatal(faults)
	}
	found := Run(t.Context(), &c)
	expect(t, Skipped, "not running", found...)
	expect(t, Warning, "missing or empty", found...)
	expect(t, Warning, "cache.read_cache", found...)
	c.Cache.JournalDir = filepath.Join(dir, "unmounted")
	expect(t, Failed, "mount its disk", Run(t.Context(), &c)...)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v, %v", left, err)
	}
}

func TestDeniedBucket(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	f, _ := checkBucket(t.Context(), store{url: "s3://bucket?endpoint=" + server.URL})
	expect(t, Failed, "403", f)
	expect(t, Failed, "the gateway's credentials", f)
	expect(t, Failed, ". This check used", f) // init prints it too
}

func TestThresholds(t *testing.T) {
	c := &config.Config{DataDir: "/d"}
	c.Complete()
	expect(t, Failed, "LimitNOFILE", judgeLimits(c, "it", 100, units.GiB)...)
	expect(t, Warning, "LimitNOFILE", judgeLimits(c, "it", 1024, units.GiB)...)
	expect(t, OK, "may open", judgeLimits(c, "it", 65536, units.GiB)...)
	expect(t, Warning, "MemoryMax", judgeLimits(c, "it", 65536, 512*units.MiB)...)
	large := &config.Config{DataDir: "/d", Memory: 6 * units.GiB, Cache: config.Cache{ReadCache: 2 * units.TiB}}
	large.Complete()
	expect(t, Warning, "at least 135168", judgeLimits(large, "it", 65536, units.TiB)...)
	expect(t, Warning, "need not reopen", judgeLimits(large, "it", 65536, units.TiB)...)
	expect(t, Warning, "or better 32GiB", judgeLimits(large, "it", 524288, units.TiB)...)
	expect(t, OK, "median 1ms, maximum 1s", judgeSyncs("/d", []time.Duration{time.Second, 0, time.Millisecond}))
	expect(t, Warning, "SSD", judgeSyncs("/d", []time.Duration{time.Second, 0, 11 * time.Millisecond}))
	expect(t, OK, "", checkClock(true, 2*time.Second))
	expect(t, Warning, "by 5m", checkClock(true, -5*time.Minute))
	expect(t, Warning, "chrony", checkClock(false, 0))
}

func TestPeers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cluster := api.Cluster{Nodes: []api.ClusterNode{{Address: l.Addr().String()}}}
	expect(t, OK, "connected", checkPeers(t.Context(), cluster)...)
	expect(t, Failed, "drops large packets", checkPeers(t.Context(), cluster, cluster.Nodes[0].ID)...)
	cluster.Nodes[0].Unfit = &api.Unfit{Cause: api.UnfitSpeed, Reason: "its network stalled 9 times"}
	expect(t, Warning, "stalled 9 times", checkPeers(t.Context(), cluster)...)
	l.Close()
	expect(t, Failed, l.Addr().String(), checkPeers(t.Context(), cluster)...)
}

func TestZones(t *testing.T) {
	check := func(survived, critical []string) []Finding {
		return checkZones(&api.ClusterSurvival{NodeFailures: 1, Zones: survived, CriticalZones: critical, Text: "summary"})
	}
	expect(t, OK, "summary", check([]string{"a", "b", "c"}, nil)...)
	expect(t, Warning, "summary", check([]string{"a"}, []string{"b"})...)
	expect(t, Warning, "one zone", check(nil, []string{"a"})...)
	if found := checkZones(&api.ClusterSurvival{CriticalZones: []string{""}}); found != nil {
		t.Errorf("a single node: %q", found)
	}
}
