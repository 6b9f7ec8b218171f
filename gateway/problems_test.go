package gateway_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	client "github.com/isergate/isergate/iser/initiator"
)

// loseJournal restarts a node with an empty journal disk.
func loseJournal(t *testing.T, n *Node) *Node {
	StopNode(t, n)
	NoError(t, os.RemoveAll(filepath.Join(n.Parts.Cfg.DataDir, "journal")))
	return StartNode(t, *n.Parts.Cfg)
}

func TestLostWritesLastUntilAcknowledged(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		const id = "writes_lost"
		ctx, cfg := t.Context(), NodeConfig(t)
		n := StartNode(t, cfg)
		for _, name := range []string{"a", "b", "c"} {
			CreateVolume(t, n, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
		}
		lost := func(when string, want ...string) {
			t.Helper()
			var got []string
			if p := ProblemOf(t, n, id); p != nil {
				got = p.Volumes
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s: %q, want %q", when, got, want)
			}
		}
		seen := time.Now()
		time.Sleep(time.Second)
		n = loseJournal(t, n)
		for i := range 2 * api.KeptEvents {
			n.Parts.Events.Emit("info", "drained", uuid.Nil, fmt.Sprint(i))
		}
		StopNode(t, n)
		n = StartNode(t, cfg)
		lost("after a restart", "a", "b", "c")
		if events, _ := n.Events(ctx, "a"); !slices.ContainsFunc(events, func(e api.Event) bool { return e.Type == id }) {
			t.Errorf("routine events pushed the loss out: %+v", events)
		}

		WantCode(t, n.DismissProblem(ctx, id), api.CodeConflict, "cannot dismiss")
		WantCode(t, n.AcknowledgeProblem(ctx, "other", api.AcknowledgeProblem{}), api.CodeNotFound, "no problem")
		WantCode(t, n.AcknowledgeProblem(ctx, id, api.AcknowledgeProblem{Volumes: []string{"a", "typo"}}), api.CodeNotFound, "typo")
		NoError(t, n.AcknowledgeProblem(ctx, id, api.AcknowledgeProblem{Before: &seen}))
		lost("after mistakes", "a", "b", "c")
		NoError(t, n.AcknowledgeProblem(ctx, id, api.AcknowledgeProblem{Volumes: []string{"a"}}))
		lost("after one", "b", "c")
		NoError(t, n.DeleteVolume(ctx, "c", api.DeleteVolume{Purge: true}))

		NoError(t, n.InitCluster(ctx))
		StopNode(t, n)
		n = StartNode(t, cfg)
		Until(t, "the loss is committed", func() bool { return n.Parts.Member.Ready() == nil && len(n.Parts.Member.Records("lost/")) > 0 })
		lost("in a cluster", "b")
		NoError(t, n.AcknowledgeProblem(ctx, id, api.AcknowledgeProblem{}))
		StopNode(t, n)
		n = StartNode(t, cfg)
		Until(t, "quorum", func() bool { return n.Parts.Member.Ready() == nil })
		lost("at the end")
	})
}

// Notices, names, losses and the idle probe belong to the cluster, not to the node that was asked.
func TestHealthIsSharedByTheCluster(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		id := CreateVolume(t, nodes[0], api.CreateVolume{Name: "v", SizeBytes: 1 << 20}).ID
		survives := func(n *Node, want string) {
			t.Helper()
			Until(t, "survives "+want, func() bool {
				o, _ := n.Overview(ctx)
				v, _ := n.Volume(ctx, "v")
				return len(o.Volumes) == 1 && o.Volumes[0].Survives.Text == want && v.Survives.Text == want
			})
		}
		survives(nodes[1], "1 node failure")
		Until(t, "one coordinator", func() bool {
			return len(slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return !n.Parts.Monitor.Coordinator() })) == 1
		})

		dismissed := func(want bool) {
			t.Helper()
			Until(t, fmt.Sprint("dismissed: ", want), func() bool {
				p := ProblemOf(t, nodes[2], api.ProblemWeakPolicy)
				return p != nil && p.Dismissed == want
			})
		}
		CreateVolume(t, nodes[0], api.CreateVolume{Name: "w", SizeBytes: 1 << 20, Ack: "local"})
		NoError(t, nodes[0].DismissProblem(ctx, "weak_policy"))
		dismissed(true)
		CreateVolume(t, nodes[0], api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Ack: "local"})
		dismissed(false)
		NoError(t, nodes[0].DismissProblem(ctx, "weak_policy"))
		NoError(t, nodes[0].RestoreProblem(ctx, "weak_policy"))
		dismissed(false)

		var gone api.ClusterNode
		Until(t, "the nodes of one host have distinct names", func() bool {
			c, _ := nodes[1].Cluster(ctx)
			gone = c.Nodes[slices.IndexFunc(c.Nodes, func(n api.ClusterNode) bool { return n.ID == nodes[0].Parts.Member.Raft.ID().String() })]
			return gone.Name == nodes[0].Parts.Cfg.NodeName()+"-"+gone.ID[:8]
		})
		nodes[0].Parts.Ledger.RecordLoss(id, time.Now(), "why")
		Until(t, "the loss is committed", func() bool { return ProblemOf(t, nodes[1], api.ProblemWritesLost) != nil })
		StopNode(t, nodes[0])
		Until(t, "the node is down", func() bool {
			events, _ := nodes[1].ClusterEvents(ctx, "")
			events.Items = slices.DeleteFunc(events.Items, func(e api.Event) bool { return e.Type != "node_down" || !strings.Contains(e.Text, gone.Name) })
			return len(events.Items) > 0 && ProblemOf(t, nodes[1], api.ProblemNodeDown) != nil // the event may be an older one
		})
		if p := ProblemOf(t, nodes[1], api.ProblemNodeDown); p == nil || !strings.Contains(p.Summary, gone.Name) || ProblemOf(t, nodes[1], api.ProblemWritesLost) == nil {
			t.Errorf("node_down is %+v, or the loss went with the node", p)
		}
		if v, _ := nodes[1].Volume(ctx, "v"); v.Survives.Text != "none" || slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return r.Node == gone.ID && r.InSync }) {
			t.Errorf("survives %+v with %+v", v.Survives, v.Replicas)
		}
		_, err := nodes[1].RotateKeys(ctx)
		WantCode(t, err, api.CodeUnavailable, gone.Name+" at "+gone.Address+" is down")
		NoError(t, nodes[1].ChangeNode(ctx, strings.ToUpper(gone.Name), api.ChangeNode{State: "draining"}))
	})
}

func TestIdleBucketIsProbedOnceAMinute(t *testing.T) {
	t.Parallel()
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	n.Cancel()() // the test drives the probes
	n.Background().Wait()
	contact := func() time.Time {
		s, _ := n.Status(t.Context())
		return *s.Buckets[0].LastContact
	}
	first := contact()
	if n.Parts.Buckets.ProbeIdle(t.Context(), first.Add(50*time.Second)); !contact().Equal(first) {
		t.Error("probed early")
	}
	if n.Parts.Buckets.ProbeIdle(t.Context(), first.Add(61*time.Second)); !contact().After(first) {
		t.Error("not probed")
	}
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	NoError(t, os.Rename(dir, dir+".away"))
	n.Parts.Buckets.ProbeIdle(t.Context(), first.Add(time.Hour))
	if p := ProblemOf(t, n, api.ProblemBucketUnreachable); p == nil || p.Summary != "The bucket directory "+dir+" is missing or empty." {
		t.Errorf("%+v", p)
	}
}

func TestRefusedLogins(t *testing.T) {
	t.Parallel()
	const target, host, secret = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:host", "twelve bytes or more"
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: target})
	login := func(initiator, target, secret string) {
		o := client.Options{Portal: n.Parts.Front.Addresses()[0], InitiatorName: initiator, TargetName: target}
		if secret != "" {
			o.CHAP = &client.CHAP{User: "u", Secret: secret}
		}
		if s, err := client.Dial(ctx, o); err == nil {
			s.Close()
		}
	}
	want := func(reasons ...string) {
		t.Helper()
		all, _ := n.RefusedLogins(ctx)
		var got []string
		for _, r := range all.Items {
			got = append(got, fmt.Sprint(r.Reason, r.Count))
		}
		if !slices.Equal(got, reasons) {
			t.Fatalf("%+v, want %q", all.Items, reasons)
		}
	}
	login(host, target, "")
	login(host, target, "")
	want("no_acl2")
	_, err := n.AddACL(ctx, target, api.AddACL{Initiator: host, CHAPUser: "u", CHAPSecret: []byte(secret)})
	NoError(t, err)
	want()
	login(host, target, "another long secret")
	want("authentication_failed3")
	login(host, target, secret)
	Until(t, "the login ends the entry", func() bool { return len(n.Parts.Front.RefusedLogins()) == 0 })
	login(host, target+"x", "")
	want("no_such_target1")

	for i := range 150 {
		login(fmt.Sprint(host, i), target, "")
	}
	events, _ := n.Events(ctx, "")
	events = slices.DeleteFunc(events, func(e api.Event) bool { return e.Type != "login_refused" })
	if kept := len(n.Parts.Front.RefusedLogins()); kept != 100 || len(events) < 3 || len(events) > 20 {
		t.Errorf("%d entries and %d events", kept, len(events))
	}
}

func TestNoSecretInSupportBundleOrWebhook(t *testing.T) {
	t.Parallel()
	const target, text = "iqn.2026-11.com.example:t", `<!channel> "quoted" & $(x)`
	key := strings.Repeat("5ec4e7", 10) + "abcd"
	secrets := []string{key, "chap-secret-one", "chap-secret-two", "hook-path-secret", "hook-query-secret", "hook-token-secret"}
	bodies := make(chan string, 100)
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Authorization") != "Bearer hook-token-secret" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		bodies <- string(body)
	}))
	defer hook.Close()
	ctx, cfg := t.Context(), NodeConfig(t)
	cfg.Encryption.KeyCommand = "echo " + key
	cfg.Webhook = config.Webhook{URL: hook.URL + "/hook-path-secret?key=hook-query-secret", TokenFile: filepath.Join(t.TempDir(), "token")}
	NoError(t, os.WriteFile(cfg.Webhook.TokenFile, []byte("hook-token-secret\n"), 0o600))
	n := StartNode(t, cfg)
	secrets = append(secrets, NewAccessToken(t, n, api.RoleAdmin))
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: target, Encrypt: true, Labels: &api.Labels{"note": text}})
	_, err := n.AddACL(ctx, target, api.AddACL{Initiator: target + "host", CHAPUser: "u", CHAPSecret: []byte(secrets[1]), MutualUser: "m", MutualSecret: []byte(secrets[2])})
	NoError(t, err)
	n = loseJournal(t, n)
	seen := <-bodies
	NoError(t, n.TestWebhook(ctx))
	if seen += <-bodies; !strings.Contains(seen, `"code":"writes_lost"`) || !strings.Contains(seen, `"event":"test"`) {
		t.Errorf("the webhook got %s", seen)
	}
	hook.Close()
	seen += n.TestWebhook(ctx).Error()

	bundle, err := n.SupportBundle(ctx)
	NoError(t, err)
	unzip := func(data []byte) []byte {
		r, err := gzip.NewReader(bytes.NewReader(data))
		NoError(t, err)
		data, err = io.ReadAll(r)
		NoError(t, err)
		return data
	}
	files, archive := map[string][]byte{}, tar.NewReader(bytes.NewReader(unzip(bundle)))
	for header, err := archive.Next(); err != io.EOF; header, err = archive.Next() {
		NoError(t, err)
		body, _ := io.ReadAll(archive)
		if strings.HasSuffix(header.Name, ".pprof") {
			body = unzip(body)
		}
		files[filepath.Base(header.Name)], seen = body, seen+string(body)
	}
	for _, name := range strings.Fields("status.json problems.json events.json targets.json config.yaml metrics.txt heap.pprof goroutine.pprof") {
		if len(files[name]) == 0 {
			t.Errorf("no %s: %s", name, files[name+".error"])
		}
	}
	for _, secret := range secrets {
		if strings.Contains(seen, secret) || strings.Contains(seen, base64.RawStdEncoding.EncodeToString([]byte(secret))) {
			t.Errorf("found the secret %s", secret)
		}
	}
	var volumes []api.Volume
	if err := json.Unmarshal(files["volumes.json"], &volumes); err != nil || volumes[0].Labels["note"] != text {
		t.Errorf("the label became %q: %v", volumes[0].Labels, err)
	}
}
