package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/exercise"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/internal/mockstore"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/s3test"
)

var shortExercise = []string{"doctor", "--exercise", "--duration", "1s", "--max-written", "16MiB", "--output", "json"}

// exercised is a report under test.
type exercised struct {
	t testing.TB
	exercise.Report
}

func parseExercise(t testing.TB, r result, want string) exercised {
	t.Helper()
	e := exercised{t: t}
	if err := json.Unmarshal([]byte(r.stdout), &e.Report); err != nil || e.Result != want || (r.code == exitOK) != (want == exercise.Passed) || e.WrittenBytes > e.MaxBytes {
		t.Fatalf("want %s: exit %d, %v\n%s%s", want, r.code, err, r.stdout, r.stderr)
	}
	return e
}

func (g *gatewayProcess) exercise(want string) exercised {
	g.t.Helper()
	return parseExercise(g.t, g.try(shortExercise...), want)
}

// has asserts that n checks begin with a name, have a result and mention a text.
func (e exercised) has(n int, check string, result doctor.Result, text string) exercised {
	e.t.Helper()
	if found := slices.DeleteFunc(slices.Clone(e.Checks), func(f doctor.Finding) bool {
		return !strings.HasPrefix(f.Check, check) || f.Result != result || !strings.Contains(f.Detail, text)
	}); len(found) != n {
		e.t.Errorf("want %d times %q %s with %q, got %q", n, check, result, text, e.Checks)
	}
	return e
}

// exerciseVia runs a minimal exercise in this process. allow sees each API request that is not a GET
// before the gateway does. Once it refuses one, the exercise is cut off as if it had been killed.
func (g *gatewayProcess) exerciseVia(allow func(*http.Request) bool) exercised {
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", strings.TrimPrefix(g.api(), "unix:"))
	}}
	defer transport.CloseIdleConnections()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "node"})
	proxy.Transport = transport
	var cut atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cut.Load() || allow != nil && r.Method != http.MethodGet && !allow(r) {
			cut.Store(true)
			http.Error(w, "cut off", http.StatusInternalServerError)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer server.Close()
	node := api.NewClientOver("proxy", func(context.Context) (net.Conn, error) { return net.Dial("tcp", server.Listener.Addr().String()) })
	defer node.Close()
	return exercised{g.t, exercise.Run(g.t.Context(), node, exercise.Options{Duration: time.Millisecond, MaxBytes: 1 << 20})}
}

// holdsOnly asserts the number of targets, and the volumes of the site and of its bucket.
func (g *gatewayProcess) holdsOnly(targets int, names ...string) {
	g.t.Helper()
	var volumes, stored, all []struct{ Name string }
	g.get(&volumes, "/v1/volumes")
	g.get(&all, "/v1/targets")
	g.json(&stored, "bucket", "inspect", g.bucket())
	if len(all) != targets || len(volumes) != len(names) ||
		slices.ContainsFunc(append(volumes, stored...), func(v struct{ Name string }) bool { return !slices.Contains(names, v.Name) }) {
		g.t.Fatalf("want %d targets and volumes %v; got %v and %v, and in the bucket %v", targets, names, all, volumes, stored)
	}
}

func exerciseOnS3(t *testing.T, kind s3test.Kind, nodes int) {
	server := s3test.New(t, kind)
	if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	var g *gatewayProcess
	if bucket := server.URL("isergate", "site"); nodes > 1 {
		g = startNodes(t, bucket, nodes, nil, longLease, func(g *gatewayProcess) { g.env = server.Env() }).all[1]
	} else {
		g = newGatewayOn(t, bucket, smallCache)
		g.env = server.Env()
		g.start()
	}
	g.awaitDoctor()
	e := g.exercise(exercise.Passed).has(2*nodes, "I/O", doctor.OK, "verified").has(nodes-1, "move", doctor.OK, "")
	e.has(1, "bucket fencing", doctor.OK, "").has(1, "host fencing", doctor.OK, "").has(1, "restore", doctor.OK, "match")
	e.has(1, "access", doctor.OK, fmt.Sprintf("%d of %[1]d node", nodes))
	if !strings.Contains(fmt.Sprint(e.Remains), "do not expire") {
		t.Errorf("remains: %q", e.Remains)
	}
	if nodes == 1 {
		e.has(1, "move", exercise.NotTested, "no second node")
	}
	if len(e.Rates) != 2*nodes || e.Limit == nil || slices.ContainsFunc(e.Rates, func(r exercise.Rate) bool { return r.UploadMBps <= 0 }) ||
		strings.Contains(fmt.Sprint(e.Report), server.SecretKey) {
		t.Errorf("%+v", e.Report)
	}
	for _, r := range e.Rates {
		if r.NodeCPU <= 0 || r.ClientCPU <= 0 || r.VerifiedBytes <= 0 || r.VerifiedBytes >= e.VerifiedBytes {
			t.Errorf("of %d verified bytes: %+v", e.VerifiedBytes, r)
		}
	}
	if e.ISER.Tested != exercise.ISERSoftware || !strings.Contains(e.ISER.Detail, "no portal is on an RDMA adapter") {
		t.Errorf("%+v", e.ISER)
	}
	g.holdsOnly(0)
}

// awaitDoctor waits until the site has no problem that would fail doctor.
func (g *gatewayProcess) awaitDoctor() {
	g.until("the site is healthy", func() error {
		if r := g.try("status", "--check"); r.code != exitOK {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
}

func TestExerciseOnVersitygw(t *testing.T) {
	t.Parallel()
	exerciseOnS3(t, s3test.Versitygw, testtier.Long.Pick(1, 3))
}

func TestExerciseOnRadosgw(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	exerciseOnS3(t, s3test.Radosgw, 1)
}

// newGatewayOnMock prepares a gateway whose requests to the store allow may change or deny.
func newGatewayOnMock(t *testing.T, allow func(*http.Request) bool) *gatewayProcess {
	bucket, endpoint, _ := strings.Cut(mockstore.Start(t, mockstore.Options{}).URL, "endpoint=")
	store := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(endpoint, "http://")})
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if allow(r) {
			store.ServeHTTP(w, r)
		} else {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		}
	}))
	t.Cleanup(front.Close)
	g := newGatewayOn(t, bucket+"endpoint="+front.URL, smallCache)
	g.env = (&s3test.Server{AccessKey: mockstore.AccessKey, SecretKey: mockstore.SecretKey}).Env()
	return g
}

func TestExerciseOnStoreThatDeniesThePurge(t *testing.T) {
	testtier.Long.Only(t) // the cleanup retries for a minute
	t.Parallel()
	var denies atomic.Bool
	g := newGatewayOnMock(t, func(r *http.Request) bool {
		return !denies.Load() || r.Method != http.MethodDelete && r.Method != http.MethodPost
	}).start()
	e := g.exerciseVia(func(r *http.Request) bool {
		denies.CompareAndSwap(false, r.URL.Path == "/v1/restore")
		return true
	})
	if e.has(1, "cleanup", doctor.Failed, "AccessDenied"); !strings.Contains(fmt.Sprint(e.Remains), e.Volume) {
		t.Errorf("remains: %q", e.Remains)
	}
	denies.Store(false)
	g.exerciseVia(nil).has(1, "earlier run", doctor.OK, e.Volume)
	g.holdsOnly(0)
}

func TestExerciseOnStoreThatIgnoresConditions(t *testing.T) {
	t.Parallel()
	var ignores atomic.Bool
	g := newGatewayOnMock(t, func(r *http.Request) bool {
		if ignores.Load() {
			r.Header.Del("If-None-Match")
		}
		return true
	})
	const cause = "no conditional writes"

	// It always did, so the gateway is not running.
	ignores.Store(true)
	if !refused(t, g) {
		t.Fatal("the gateway starts")
	}
	config := g.putFile("doctor.yaml", fmt.Sprintf("%sdata_dir: %s\nbucket: {url: %q}\n", smallCache, g.data(), g.bucket()))
	parseExercise(t, g.try(slices.Concat(shortExercise, []string{"--config", config})...), exercise.Failed).
		has(1, "bucket", doctor.Failed, cause).has(1, "access", doctor.Failed, "").has(1, "restore", exercise.NotTested, "")

	// It begins to under a running gateway.
	ignores.Store(false)
	g.start()
	ignores.Store(true)
	g.exercise(exercise.Failed).has(1, "bucket fencing", doctor.Failed, cause).has(1, "I/O", exercise.NotTested, "")

	// The operator has accepted it.
	g.stop()
	g.configure(singleWriter).start()
	g.exercise(exercise.Failed).has(1, "bucket fencing", doctor.Failed, "single_writer").has(1, "restore", doctor.OK, "")
	g.holdsOnly(0)
}

// beginExercise starts a long exercise, and returns once it uses its volume.
func (g *gatewayProcess) beginExercise() (end func(os.Signal) result) {
	cmd := exec.CommandContext(g.t.Context(), binary, slices.Concat(shortExercise, []string{"--duration", "1h", "--api", g.api()})...)
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		g.t.Fatal(err)
	}
	for lines := bufio.NewScanner(stderr); !strings.Contains(lines.Text(), "step: I/O"); {
		if !lines.Scan() {
			g.t.Fatal("the exercise has ended:", cmd.Wait(), &stdout)
		}
	}
	return func(s os.Signal) result {
		_ = cmd.Process.Signal(s)
		rest, _ := io.ReadAll(stderr)
		_ = cmd.Wait() // the caller judges the exit code
		return result{cmd.ProcessState.ExitCode(), stdout.String(), string(rest)}
	}
}

func TestExerciseRemovesOnlyItsOwn(t *testing.T) {
	t.Parallel()
	g := newGateway(t, "--open").start()
	g.fails(exitUsage, "need --exercise", "doctor", "--duration", "1m")
	g.fails(exitUsage, "use 16MiB", "doctor", "--exercise", "--max-written", "1MiB")
	const (
		lookalike = "isergate-exercise-00000000-00000001-00000001"
		expired   = "isergate-exercise-00000000-00000001-00000002"
		elsewhere = "isergate-exercise-00000000-ffffffff-00000003"
	)
	g.run("volume", "create", lookalike, "--size", "1MiB", "--target", "iqn.2026-11.io.isergate:"+lookalike)
	for _, name := range []string{expired, elsewhere, "labelled"} {
		g.run("volume", "create", name, "--size", "1MiB", "--label", "isergate.io/exercise="+name)
	}

	end := g.beginExercise()
	var attached []api.Attachment
	g.get(&attached, "/v1/attachments")
	for _, host := range []string{"iqn.2026-11.com.example:other", attached[0].Host} {
		if s, err := initiator.Dial(t.Context(), initiator.Options{Portal: g.portal, TargetName: attached[0].Target, InitiatorName: host}); err == nil {
			s.Close()
			t.Errorf("%s logs in without the secret", host)
		}
	}
	g.beginExercise()(os.Kill)
	g.exerciseVia(nil).has(1, "restore", doctor.OK, "").has(1, "earlier run", doctor.OK, "purged").
		has(1, "earlier run", doctor.Warning, attached[0].Volume).has(1, "earlier run", doctor.Warning, elsewhere)
	parseExercise(t, end(os.Interrupt), exercise.Interrupted).
		has(0, "I/O", doctor.Failed, "").has(1, "restore", exercise.NotTested, "").has(1, "cleanup", doctor.OK, "purged")

	// A user keeps the volume of a killed run.
	g.beginExercise()(os.Kill)
	g.get(&attached, "/v1/attachments")
	g.run("volume", "rename", attached[0].Volume, "kept")
	g.exerciseVia(nil).has(1, "earlier run", doctor.OK, "kept")
	g.holdsOnly(1, lookalike, elsewhere, "labelled", "kept")
}

func TestExerciseKilledAtAnyRequest(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	cutOff := func(allow func(*http.Request) bool) bool {
		if g.exerciseVia(allow).Result == exercise.Passed {
			return false
		}
		g.exerciseVia(nil).has(1, "restore", doctor.OK, "")
		g.holdsOnly(0)
		return true
	}
	if !cutOff(func(r *http.Request) bool { return r.URL.Path != "/v1/restore" }) {
		t.Fatal("the exercise passes without a restore")
	}
	var left atomic.Int64
	for n := int64(1); testtier.Long.On() && !t.Failed(); n++ {
		if left.Store(n); !cutOff(func(*http.Request) bool { return left.Add(-1) >= 0 }) {
			break
		}
	}
}

// The gateway has cached all that it wrote, so this fails only if the restore reads the bucket.
func TestExerciseFindsDamageInTheBucket(t *testing.T) {
	t.Parallel()
	g := newGateway(t).start()
	e := g.exerciseVia(func(r *http.Request) bool {
		if r.URL.Path == "/v1/restore" {
			_ = filepath.WalkDir(g.dir+"/bucket", func(file string, _ os.DirEntry, _ error) error { // after an error the restore passes
				if data, _ := os.ReadFile(file); len(data) > 16<<10 && strings.Contains(file, "/log") {
					clear(data[len(data)/2 : len(data)*3/4])
					return os.WriteFile(file, data, 0o600)
				}
				return nil
			})
		}
		return true
	})
	e.has(1, "restore", doctor.Failed, "").has(1, "cleanup", doctor.OK, "purged")
	g.holdsOnly(0)
}

// A cluster with a witness, encryption, a mirror and a schedule for all volumes, used over TLS.
func TestExerciseWithOtherFeatures(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	need(t, "openssl")
	dir, address := t.TempDir(), freeAddress(t)
	must(t, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1", "-subj", "/CN=127.0.0.1",
		"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", dir+"/key", "-out", dir+"/cert")
	key, _ := newMasterKey(t)
	withKey := func(g *gatewayProcess) { g.useKeys(key) }
	c := startNodes(t, "file://"+t.TempDir(), 2, nil, withKey)
	g := c.all[0]
	c.join(c.add(g.bucket(), nil, withKey, func(g *gatewayProcess) {
		g.args = append(g.args, "--cluster-witness")
		g.configure(fmt.Sprintf("api: {listen: %q, tls_cert: %s/cert, tls_key: %[2]s/key, token_file: %s}", address, dir, g.putFile("token", "a-token-that-is-long-enough")))
	}))
	g.run("mirror", "add", "offsite", "file://"+t.TempDir())
	g.run("snapshot", "schedule", "create", "all", "--all", "--every", "1min", "--keep", "2", "--history", "1h")
	as := func(role, want string) exercised {
		token := strings.TrimSpace(c.all[2].run("token", "create", "exercise-"+role, "--role", role))
		args := slices.Concat(shortExercise, []string{"--duration", "65s", "--api", "https://" + address, "--api-ca", dir + "/cert"}) // the schedule runs meanwhile
		return parseExercise(t, execute(t, []string{"ISERGATE_TOKEN=" + token}, binary, args...), want)
	}
	as("viewer", exercise.Failed).has(1, "access", doctor.Failed, "role admin").has(0, "", doctor.OK, "")
	e := as("admin", exercise.Passed).has(1, "scratch volume", doctor.OK, "encrypted").has(1, "mirror offsite", doctor.OK, "")
	e.has(4, "I/O", doctor.OK, "").has(1, "I/O", exercise.NotTested, "witness").has(1, "move", doctor.OK, "")
	if !strings.Contains(fmt.Sprint(e.Remains), "mirror offsite") {
		t.Errorf("remains: %q", e.Remains)
	}
	g.holdsOnly(0)
	g.awaitDoctor()

	c.all[1].kill()
	c.until("the node's lease has expired", func() bool {
		var cluster api.Cluster
		g.get(&cluster, "/v1/cluster")
		return slices.ContainsFunc(cluster.Nodes, func(n api.ClusterNode) bool { return !n.Alive })
	})
	g.exercise(exercise.Failed).has(1, "I/O", doctor.Failed, "down").has(1, "restore", doctor.OK, "")
	g.holdsOnly(0)
}
