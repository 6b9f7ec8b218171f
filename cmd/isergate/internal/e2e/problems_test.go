package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/mockstore"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
	"github.com/isergate/isergate/objectstore/s3test/faultproxy"
)

// receiver is a webhook that keeps what it is told.
type receiver struct {
	*httptest.Server
	refusing atomic.Bool
	mu       sync.Mutex
	events   map[api.ProblemCode][]string
	opened   sync.Map // from a problem's ID to the last message that opened it
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{events: map[api.ProblemCode][]string{}}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if r.refusing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		var m struct {
			Event   string
			Problem api.Problem
		}
		if err := json.NewDecoder(request.Body).Decode(&m); err != nil {
			return // the sender was killed
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.events[m.Problem.Code] = append(r.events[m.Problem.Code], m.Event)
		if m.Event == "opened" {
			r.opened.Store(m.Problem.ID, m.Problem)
		}
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *receiver) eventsOf(code api.ProblemCode) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events[code])
}

// scene sets up the gateways of one case.
type scene struct {
	*testing.T
	hook *receiver
}

func (s scene) prepare(g *gatewayProcess) {
	g.configure(fmt.Sprintf("webhook: {url: %q}\ndashboard: {listen: '127.0.0.1:0'}", s.hook.URL))
}

// gateway starts g with the volume "crash".
func (s scene) gateway(g *gatewayProcess, create ...string) *gatewayProcess {
	s.prepare(g)
	g.start().run(append([]string{"volume", "create", "crash", "--size", "128MiB", "--target", crashTarget}, create...)...)
	g.run("volume", "wait", "crash", "--level", "object")
	return g
}

func (s scene) plain(create ...string) *gatewayProcess {
	return s.gateway(newGateway(s.T, "--open"), create...)
}

// cluster returns three nodes with the volume "crash", its owner first.
func (s scene) cluster() []*gatewayProcess {
	c := startNodes(s.T, "file://"+s.TempDir(), 3, nil, s.prepare)
	c.create()
	owner := c.owner("crash")
	return append([]*gatewayProcess{owner}, slices.DeleteFunc(c.all, func(g *gatewayProcess) bool { return g == owner })...)
}

// logIn gives one host a session with each of the nodes.
func (s scene) logIn(nodes ...*gatewayProcess) {
	for _, g := range nodes {
		_, logOut, err := g.dial(s.Context(), 0)
		if err != nil {
			s.Fatal(err)
		}
		s.Cleanup(logOut)
	}
}

// throttle lets almost nothing reach the bucket, and returns what lifts the limit.
func throttle(g *gatewayProcess) (lift func()) {
	unlimited := fileText(g.t, g.dir+"/isergate.yaml")
	g.configure("destage: {rate: 64KiB/s}").reload()
	return func() {
		g.putFile("isergate.yaml", unlimited)
		g.reload()
	}
}

// writeNoise writes data that does not compress, and does not flush it.
func (g *gatewayProcess) writeNoise(mib int) {
	must(g.t, "qemu-io", "-f", "raw", "-t", "unsafe", "-c", fmt.Sprintf("write -s %s 0 %dM", g.noise(1, mib<<20), mib), g.url(crashTarget, 0))
}

// problemCases cause each problem for real. Each returns the gateway to ask, and the remedy.
var problemCases = []struct {
	code          api.ProblemCode
	quick, notice bool
	also          []string // codes that the same cause opens, and that are listed first
	cause         func(scene) (g *gatewayProcess, cure func())
}{
	{code: api.ProblemWritesLost, quick: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain("--ack", "memory")
		g.writeNoise(1)
		g.kill()
		g.start().kill() // the next start finds nothing new
		return g.start(), func() {
			wantWords(s.T, g.run("volume", "list"), "WRITES LOST")
			wantWords(s.T, g.run("problem", "acknowledge", "writes_lost"), "volume crash")
		}
	}},
	{code: api.ProblemLocalBucket, quick: true, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := newGateway(s.T)
		s.prepare(g)
		configured := g.args
		at := slices.Index(g.args, "--bucket")
		g.args = slices.Concat(g.args[:at], g.args[at+2:])
		return g.start(), func() {
			g.stop()
			g.args = configured
			g.start()
		}
	}},
	{code: api.ProblemNoQuorum, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		nodes[1].kill()
		nodes[2].kill()
		return nodes[0], func() {
			nodes[0].fails(exitFailed, "not serving: no quorum", "status")
			nodes[0].fails(exitFailed, "not serving: no quorum", "status", "--wait", "1s")
			wantWords(s.T, nodes[0].try("status").stdout, "unknown without quorum")
			if serving, up := nodes[0].metric("isergate_serving"), nodes[0].metric(`isergate_cluster_nodes{state="up"}`); serving != "0" || up > "1" {
				s.Errorf("serving %s, and %s nodes up", serving, up)
			}
			if list := nodes[0].try("cluster", "list"); list.stderr != "" {
				s.Errorf("cluster list: %+v", list)
			}
			nodes[1].launch()
			nodes[2].start()
		}
	}},
	{code: api.ProblemNodeDown, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		nodes[0].kill()
		return nodes[1], func() {
			wantWords(s.T, nodes[1].run("cluster", "list")+nodes[1].run("cluster", "events"), "down since", "node_down")
			wantWords(s.T, nodes[1].run("cluster", "status"), "down since")
			wantWords(s.T, nodes[1].run("volume", "show", "crash"), "Online, 2 of 3 copies", "none")
			nodes[0].start()
		}
	}},
	{code: api.ProblemNodeSlow, cause: func(s scene) (*gatewayProcess, func()) {
		c := startNodes(s.T, "file://"+s.TempDir(), 3, nil, s.prepare, ownDisk)
		c.create()
		restore := slowDisk(c.all[2])
		return c.all[0], func() {
			c.inSync("crash", 2)
			c.until("the node's metrics show it", func() bool { return c.all[2].metric("isergate_cluster_node_slow") == "1" })
			restore()
		}
	}},
	{code: api.ProblemBucketsDiffer, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		use := func(bucket string) {
			nodes[2].args = append(nodes[2].args, "--bucket", bucket)
			nodes[2].restartAs(binary)
		}
		use("file://" + nodes[2].dir + "/other")
		return nodes[0], func() { use(nodes[0].bucket()) }
	}},
	{code: api.ProblemRestartPending, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.cluster()[0]
		g.run("config", "set", "bucket.requests=16")
		return g, func() { g.run("config", "unset", "bucket.requests") }
	}},
	{code: api.ProblemSettingsDiffer, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		return nodes[0], throttle(nodes[2])
	}},
	{code: api.ProblemTooFewCopies, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		var drained api.Status
		nodes[2].get(&drained, "/v1/status")
		nodes[0].run("cluster", "drain", drained.Name, "--wait", "2min")
		return nodes[0], func() { nodes[0].run("cluster", "undrain", drained.Name) }
	}},
	{code: api.ProblemWeakPolicy, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.cluster()[1]
		g.run("volume", "set", "crash", "--ack", "local")
		wantWords(s.T, g.run("volume", "show", "crash"), "a failover can lose it")
		return g, func() { g.run("volume", "set", "crash", "--ack", "quorum", "--flush", "quorum") }
	}},
	{code: api.ProblemVolumeNotServed, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		newGateway(s.T).start().run("volume", "restore", "--from", g.bucket(), "--all")
		execute(s.T, nil, "qemu-io", "-f", "raw", "-c", "write 0 4k", g.url(crashTarget, 0)) // its upload meets the fence
		return g, func() {
			g.run("lun", "unmap", crashTarget, "0")
			g.run("volume", "delete", "crash")
		}
	}},
	{code: api.ProblemKeyMissing, cause: func(s scene) (*gatewayProcess, func()) {
		right, _ := newMasterKey(s.T)
		wrong, _ := newMasterKey(s.T)
		g := s.gateway(newGateway(s.T).useKeys(right), "--encrypt")
		g.until("the data key is stored", func() error { // a volume without writes has nothing to wait for
			if r := g.try("bucket", "inspect", g.bucket()); !strings.Contains(r.stdout, "crash") {
				return fmt.Errorf("%+v", r)
			}
			return nil
		})
		g.stop()
		g.putFile("keys", wrong)
		return g.start(), func() {
			g.putFile("keys", wrong+right)
			g.reload()
		}
	}},
	{code: api.ProblemBucketDamaged, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		g.corruptFirstWrite()
		g.try("bucket", "inspect", "--verify", g.bucket())
		return g, func() { g.run("volume", "accept-loss", "crash") }
	}},
	{code: api.ProblemBucketUnreachable, cause: func(s scene) (*gatewayProcess, func()) {
		server := s3test.New(s.T, s3test.Versitygw)
		if err := server.CreateBucket(s.Context(), "isergate"); err != nil {
			s.Fatal(err)
		}
		g, proxy := newFaultyGateway(s.T, server, smallCache, "idle", 1)
		s.gateway(g)
		for requests := -1; requests != proxy.Total(); time.Sleep(25 * time.Second) { // until only the probe can find an outage
			requests = proxy.Total()
		}
		proxy.Down(true)
		return g, func() {
			if text := g.run("status") + g.run("events") + g.run("problem", "list"); !strings.Contains(text, "S3 at 127.0.0.1:") || regexp.MustCompile(`objectstore:|%2F`).MatchString(text) {
				s.Errorf("want plain errors and readable URLs:\n%s", text)
			}
			wantWords(s.T, g.run("problem", "list", "--details"), "objectstore:")
			proxy.Down(false)
		}
	}},
	{code: api.ProblemBucketThrottled, cause: func(s scene) (*gatewayProcess, func()) {
		server := s3test.New(s.T, s3test.Versitygw)
		if err := server.CreateBucket(s.Context(), "isergate"); err != nil {
			s.Fatal(err)
		}
		g, proxy := newFaultyGateway(s.T, server, smallCache, "busy", 1)
		s.gateway(g)
		g.writeNoise(1)
		proxy.Set(faultproxy.Rule{Faults: []faultproxy.Fault{faultproxy.SlowDown}, Ops: []faultproxy.Op{faultproxy.Get, faultproxy.List}, PerMille: 400})
		ctx, stop := context.WithCancel(s.Context())
		var load sync.WaitGroup
		s.Cleanup(load.Wait)
		load.Go(func() {
			for ctx.Err() == nil {
				g.try("volume", "verify", "crash")
			}
		})
		return g, func() {
			stop()
			load.Wait()
			proxy.Set()
		}
	}},
	{code: api.ProblemBucketFull, cause: func(s scene) (*gatewayProcess, func()) {
		disk := newSmallDisk(s.T, s.TempDir(), 20)
		g := s.gateway(newGatewayOn(s.T, "file://"+disk.path+"/bucket", smallCache, "--open"))
		g.writeNoise(24)
		return g, func() { disk.resize(100) }
	}},
	{code: api.ProblemJournalFilling, cause: func(s scene) (*gatewayProcess, func()) {
		disk, g := newSmallDisk(s.T, s.TempDir(), 2000), newGateway(s.T, "--open")
		must(s.T, "ln", "-s", disk.path, g.data())
		s.gateway(g)
		disk.resize(500)
		g.writeNoise(40) // more than a segment
		return g, func() { disk.resize(2000) }
	}},
	{code: api.ProblemContractUnmet, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain("--ack", "object", "--on-unmet", "degrade")
		lift := throttle(g)
		g.writeNoise(24)
		return g, lift
	}},
	{code: api.ProblemUploadsBehind, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain("--dirty-budget", "64MiB")
		lift := throttle(g)
		g.writeNoise(63)
		return g, lift
	}},
	{code: api.ProblemRecoveryPointMissed, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain("--recovery-point", "2s")
		lift := throttle(g)
		g.writeNoise(24)
		return g, lift
	}},
	{code: api.ProblemRecoveryFailed, cause: corruptMirror},
	{code: api.ProblemMirrorDiverged, cause: func(s scene) (*gatewayProcess, func()) {
		g, url := s.plain(), "file://"+s.TempDir()
		g.run("mirror", "add", "second", url)
		g.run("mirror", "wait", "second")
		newGateway(s.T).start().run("volume", "restore", "--from", url, "--volume", "crash", "--force")
		g.writeNoise(1)
		return g, func() { g.run("mirror", "remove", "second") }
	}},
	{code: api.ProblemImportInterrupted, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		if status, reply := g.callAPI("POST", "/v1/volumes/half/import", `{"source":"disk","plain":true}`); status != 200 {
			s.Fatal(reply)
		}
		return g, func() { g.run("volume", "delete", "half") }
	}},
	{code: api.ProblemPurgeWithheld, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g, other, url := s.plain(), newGateway(s.T).start(), "file://"+s.TempDir()
		g.run("volume", "create", "old", "--size", "1MiB")
		g.run("mirror", "add", "second", url)
		g.run("mirror", "wait", "second")
		g.run("volume", "delete", "old", "--purge")
		other.run("volume", "restore", "--from", url, "--volume", "old", "--force")
		g.run("mirror", "set", "second", "--delete-after", "0")
		return g, func() { other.run("volume", "delete", "old", "--purge") }
	}},
	{code: api.ProblemMirrorBehind, cause: func(s scene) (*gatewayProcess, func()) {
		g, dir := s.plain(), s.TempDir()+"/mirror"
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				s.Fatal(err)
			}
		}
		g.run("mirror", "add", "second", dir)
		g.run("mirror", "wait", "second")
		move(dir, dir+".away")
		g.writeNoise(1)
		return g, func() { move(dir+".away", dir) }
	}},
	{code: api.ProblemScheduleFailing, also: []string{"limit_near"}, cause: func(s scene) (*gatewayProcess, func()) {
		// Format level 3 has the lower limit of snapshots.
		g := s.gateway(unpackFixture(s.T, baseline.Second.Path("standalone.tar.xz")).withKeyFile())
		g.run("problem", "dismiss", "upgrade_pending")
		for i, status := 0, http.StatusOK; status == http.StatusOK; i++ { // up to the limit
			status, _ = g.callAPI("POST", "/v1/volumes/crash/snapshots", fmt.Sprintf(`{"name":"s%d"}`, i))
		}
		g.run("snapshot", "schedule", "create", "crash", "auto", "--every", "1min", "--keep", "1")
		return g, func() {
			for i := range 60 { // to below 90% of the limit
				g.run("snapshot", "delete", fmt.Sprint("crash@s", i))
			}
		}
	}},
	{code: api.ProblemJobFailing, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		g.stop()
		meter := g.data() + "/meter.json.gz"
		if err := errors.Join(os.Remove(meter), os.Mkdir(meter, 0o700)); err != nil {
			s.Fatal(err)
		}
		return g.start(), func() {
			wantWords(s.T, g.run("job", "list", "--failing"), "meter", "failing", meter)
			if err := os.Remove(meter); err != nil {
				s.Fatal(err)
			}
		}
	}},
	{code: api.ProblemPinFailed, cause: func(s scene) (*gatewayProcess, func()) {
		g := newGatewayOn(s.T, "", strings.Replace(smallCache, "read_cache: 64MiB", "read_cache: 256MiB", 1))
		s.gateway(g).run("volume", "set", "crash", "--cache", "pinned")
		g.stop()
		g.putFile("isergate.yaml", smallCache)
		s.prepare(g)
		return g.start(), func() { g.run("volume", "set", "crash", "--cache", "auto") }
	}},
	{code: api.ProblemSiteTakenOver, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		g.run("standby", "publish")
		other := newGateway(s.T).start()
		other.run("standby", "follow", g.bucket())
		other.run("standby", "promote", "--force")
		return g, func() { g.run("standby", "follow", g.bucket()) }
	}},
	{code: api.ProblemStandbyBehind, cause: func(s scene) (*gatewayProcess, func()) {
		active, g := newGateway(s.T).start(), newGateway(s.T)
		active.run("standby", "publish")
		s.prepare(g)
		g.start().run("standby", "follow", active.bucket())
		active.stop()
		if err := os.RemoveAll(strings.TrimPrefix(active.bucket(), "file://") + "/site"); err != nil {
			s.Fatal(err)
		}
		return g, func() { active.start() }
	}},
	{code: api.ProblemPurgeSuspended, cause: func(s scene) (*gatewayProcess, func()) {
		active, g := newGateway(s.T).start(), newGateway(s.T)
		active.run("volume", "create", "old", "--size", "1MiB")
		active.run("volume", "delete", "old", "--purge-after", "1h")
		active.run("drain")
		active.run("standby", "publish")
		s.prepare(g)
		g.start().run("standby", "follow", active.bucket())
		g.run("standby", "promote", "--force")
		return g, func() { g.run("problem", "acknowledge", "purge_suspended") }
	}},
	{code: api.ProblemGuardLifted, cause: func(s scene) (*gatewayProcess, func()) {
		site, g := newDriverSite(s.T), newGateway(s.T)
		site.prepare(g)
		s.prepare(g)
		g.configure("deletion_delay: 7d")
		g.start().run("volume", "create", "db", "--size", "1MiB", "--protect")
		must(s.T, binary, "--api", site.urls(), "--api-ca", site.ca(), "--token-file", site.dir+"/token", "volume", "set", "db", "--protect=false")
		return g, func() { g.run("problem", "acknowledge", "guard_lifted") }
	}},
	{code: api.ProblemLimitNear, cause: func(s scene) (*gatewayProcess, func()) {
		g := newGateway(s.T)
		s.prepare(g)
		g.start()
		for i := range catalog.MaxTokens*9/10 + 1 {
			g.run("token", "create", fmt.Sprint("t", i), "--role", "viewer")
		}
		return g, func() {
			for i := range 10 {
				g.run("token", "revoke", fmt.Sprint("t", i))
			}
		}
	}},
	{code: api.ProblemOverBudget, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		unlimited := fileText(s.T, g.dir+"/isergate.yaml")
		g.configure("cost: {storage_per_gib: 1e6, monthly_budget: 1}").reload()
		return g, func() {
			g.putFile("isergate.yaml", unlimited)
			g.reload()
		}
	}},
	{code: api.ProblemStandbyNotReady, cause: func(s scene) (*gatewayProcess, func()) {
		active, g := newGateway(s.T).start(), newGateway(s.T)
		active.run("token", "create", "driver", "--role", "operator") // without a master key it is not published
		active.run("mirror", "add", "far", "file://"+s.TempDir())
		active.run("standby", "publish")
		s.prepare(g)
		g.start().run("standby", "follow", active.bucket())
		return g, func() {
			active.run("token", "revoke", "driver")
			active.run("mirror", "remove", "far")
		}
	}},
	{code: api.ProblemBucketUnsafe, cause: func(s scene) (*gatewayProcess, func()) {
		store := mockstore.Start(s.T, mockstore.Options{Settings: map[string]string{
			"lifecycle": "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>",
		}})
		g := newGatewayOn(s.T, store.URL, smallCache, "--open")
		g.env = append(g.env, "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID="+mockstore.AccessKey, "AWS_SECRET_ACCESS_KEY="+mockstore.SecretKey)
		return s.gateway(g), func() { store.Configure(nil) }
	}},
	{code: api.ProblemCollectionFailing, cause: func(s scene) (*gatewayProcess, func()) {
		server := s3test.New(s.T, s3test.Versitygw)
		if err := server.CreateBucket(s.Context(), "isergate"); err != nil {
			s.Fatal(err)
		}
		g, proxy := newFaultyGateway(s.T, server, smallCache, "denied", 1)
		s.gateway(g)
		proxy.Set(faultproxy.Rule{Faults: []faultproxy.Fault{faultproxy.Denied}, Ops: []faultproxy.Op{faultproxy.Delete}})
		for range 2 {
			g.writeNoise(4)
			g.run("volume", "wait", "crash", "--level", "object")
		}
		collect := []string{"volume", "gc", "crash", "--grace", "0", "--wait"}
		g.try(collect...)
		return g, func() {
			proxy.Set()
			g.run(collect...)
		}
	}},
	{code: api.ProblemNodeImpaired, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		valid := fileText(s.T, g.dir+"/isergate.yaml")
		g.configure("typo: 1").reload()
		return g, func() {
			g.putFile("isergate.yaml", valid)
			g.reload()
		}
	}},
	{code: api.ProblemCredentialExpiring, cause: func(s scene) (*gatewayProcess, func()) {
		g := newGateway(s.T, "--open")
		g.configure(fmt.Sprintf("api: {listen: '127.0.0.1:0', tls_cert: %[1]s/api.pem, tls_key: %[1]s/api.pem, token_file: %s}", g.dir, g.putFile("token", "a-token-0123456789")))
		g.newAPICertificateUntil(time.Now().Add(-time.Hour))
		return s.gateway(g), func() {
			g.newAPICertificate()
			g.reload()
		}
	}},
	{code: api.ProblemVolumeStalled, cause: func(s scene) (*gatewayProcess, func()) {
		server := s3test.New(s.T, s3test.Versitygw)
		if err := server.CreateBucket(s.Context(), "isergate"); err != nil {
			s.Fatal(err)
		}
		g, proxy := newFaultyGateway(s.T, server, smallCache, "stalled", 1)
		s.gateway(g).writeNoise(8)
		g.run("volume", "wait", "crash", "--level", "object")
		g.restartCold()
		proxy.Set(hangingDownloads)
		reader := startReader(s.T, g, "reader", 1)
		return g, func() {
			proxy.Set()
			reader.stop()
		}
	}},
	{code: api.ProblemHostCutOff, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		reader := startReader(s.T, g, "reader", 0)
		reader.path.holdBack(true, true)
		return g, func() {
			wantWords(s.T, g.run("problem", "acknowledge", "host_cut_off:network"), "absence of host", "reader")
		}
	}},
	{code: api.ProblemSinglePath, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		s.logIn(nodes[0])
		return nodes[0], func() { s.logIn(nodes[1], nodes[2]) }
	}},
	{code: api.ProblemPathMissing, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		nodes := s.cluster()
		s.logIn(nodes[0], nodes[1])
		return nodes[0], func() { s.logIn(nodes[2]) }
	}},
	{code: api.ProblemWrongTransport, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		g.run("host", "add", "db1", "iqn.2026-11.io.isergate:oracle", "--transport", "iser")
		s.logIn(g)
		return g, func() { g.run("host", "set", "db1", "--transport", "tcp") }
	}},
	{code: api.ProblemHostDisconnected, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := s.plain()
		g.run("host", "add", "db1", "iqn.2026-11.com.example:db1")
		g.run("volume", "attach", "crash", "db1")
		return g, func() { g.run("volume", "detach", "crash", "db1") }
	}},
	{code: api.ProblemWebhookFailing, cause: func(s scene) (*gatewayProcess, func()) {
		s.hook.refusing.Store(true)
		g := s.plain("--ack", "memory")
		g.writeNoise(1)
		g.kill()
		g.start() // the loss is the message
		if !poll(time.Minute, func() bool { return strings.Contains(g.run("problem", "list"), "webhook_failing") }) {
			s.Fatal("the refused message is no problem")
		}
		g.run("problem", "acknowledge", "writes_lost")
		return g, func() { s.hook.refusing.Store(false) }
	}},
	{code: api.ProblemUpgradePending, notice: true, cause: func(s scene) (*gatewayProcess, func()) {
		g := unpackFixture(s.T, baseline.First.Path("standalone.tar.xz"))
		s.prepare(g)
		return g.start(), func() { g.run("upgrade", "finalize") }
	}},
}

// Each problem opens and closes in the API, the commands, the metrics, the webhook and the browser,
// and is the only one meanwhile.
func TestProblems(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "xz")
	page, viewing := openBrowser(t), new(sync.Mutex)
	for _, c := range problemCases {
		t.Run(string(c.code), func(t *testing.T) {
			if !c.quick {
				testtier.Long.Only(t)
			}
			t.Parallel()
			hook := newReceiver(t)
			g, cure := c.cause(scene{t, hook})
			announced, open := c.code, append(slices.Clone(c.also), string(c.code))
			if c.code == api.ProblemWebhookFailing { // it is not posted itself
				announced = api.ProblemWritesLost
			}
			expect := func(want ...string) {
				t.Helper()
				agree := func(where string, codes func() []string) {
					t.Helper()
					var got []string
					if !poll(4*time.Minute, func() bool { got = slices.Compact(codes()); return slices.Equal(got, want) }) {
						t.Fatalf("%s shows %q, want %q\n%s", where, got, want, g.run("problem", "list", "--details"))
					}
				}
				var h api.Health
				codes := func() (all []string) {
					for _, p := range h.Problems {
						if p.Since.IsZero() || p.Summary == "" || p.Next == "" {
							t.Errorf("incomplete: %+v", p)
						}
						if !p.Dismissed {
							all = append(all, string(p.Code))
						}
					}
					return all
				}
				agree("the API", func() []string { h = api.Health{}; g.get(&h, "/v1/problems"); return codes() })
				agree("the webhook", func() []string {
					if events := hook.eventsOf(announced); !hook.refusing.Load() && (len(events) == 0 || events[len(events)-1] == "closed") {
						return nil
					}
					return open
				})
				agree("problem list", func() []string { h = api.Health{}; g.json(&h, "problem", "list"); return codes() })
				t.Log(g.run("problem", "list", "--details"))
				agree("the metrics", func() []string {
					_, text := g.callAPI("GET", "/metrics", "")
					return submatches(`(?m)^isergate_problems\{code="(\w+)".*\} [1-9]`, text)
				})
				wantExit := exitOK
				if len(want) > 0 && !c.notice {
					wantExit = exitFailed
				}
				check, doctor := g.try("status", "--check"), g.try("doctor")
				if lines := submatches(`(?m)^isergate: (\w+): `, check.stderr); check.code != wantExit || !c.notice && !slices.Equal(lines, want) {
					t.Errorf("status --check: %+v", check)
				}
				if doctor.code != wantExit || strings.Contains(doctor.stdout, "\n"+string(c.code)+" ") != (len(want) > 0) {
					t.Errorf("doctor: %+v", doctor)
				}
				viewing.Lock()
				defer viewing.Unlock()
				page.t = t
				page.logIn(g)
				agree("the browser", page.problemCodes)
			}
			expect(open...)
			cure()
			expect()
			if events := hook.eventsOf(announced); len(events) == 0 || events[0] != "opened" {
				t.Errorf("the webhook got %q", events)
			}
		})
	}
}

func submatches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// The metrics list every code that the gateway knows.
func TestEveryProblemHasACaseAndARunbookEntry(t *testing.T) {
	t.Parallel()
	_, metrics := newGateway(t).start().callAPI("GET", "/metrics", "")
	known := submatches(`(?m)^isergate_problem_volumes\{code="(\w+)"`, metrics)
	slices.Sort(known)
	var caused []string
	for _, c := range problemCases {
		caused = append(caused, string(c.code))
		if !c.notice && !strings.Contains(fileText(t, alertRulesFile), string(c.code)) {
			t.Errorf("%s has no alert", c.code)
		}
	}
	documented := submatches(`(?m)^## ([a-z_]+)$`, fileText(t, repoRoot+"/docs/runbook.md"))
	for what, codes := range map[string][]string{"cases": caused, "runbook entries": documented} {
		if slices.Sort(codes); !slices.Equal(codes, known) {
			t.Errorf("%s: %q\ncodes: %q", what, codes, known)
		}
	}
}
