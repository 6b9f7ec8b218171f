package gateway_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/host"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func pointer[T any](v T) *T { return &v }

// What an administrator does to a volume, through the socket, and that all of it is there after a restart.
func TestVolumeLifeThroughTheAPI(t *testing.T) {
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	c, err := api.NewClient("unix:"+cfg.API.Socket, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := t.Context()
	v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "db01", SizeBytes: 1 << 30, Ack: "object", OnUnmet: "error", DirtyBudgetBytes: 32 << 20, Target: IQN, LUN: pointer(7)})
	if err != nil {
		t.Fatal(err)
	}
	if v.Policy != (api.Policy{Ack: "object", Flush: "object", OnUnmet: "error"}) || v.State != "available" || !v.ContractMet || v.Epoch != 1 || v.Generation != 1 ||
		v.DirtyBudgetBytes != 32<<20 || len(v.Mappings) != 1 || v.Mappings[0] != (api.Mapping{Target: IQN, LUN: 7}) || !strings.Contains(v.Contract, "object store") {
		t.Fatalf("%+v", v)
	}
	if v, err = c.ChangeVolume(ctx, "db01", api.ChangeVolume{SizeBytes: pointer(int64(2 << 30)), Ack: pointer("local")}); err != nil || v.SizeBytes != 2<<30 || v.Policy.Ack != "local" || v.Policy.Flush != "object" {
		t.Fatalf("%+v, %v", v, err)
	}
	if v, err = c.WaitVolume(ctx, v.UUID, api.WaitVolume{Level: "object"}); err != nil || v.Watermarks.Object.LSN < v.Watermarks.Acked.LSN {
		t.Fatalf("%+v, %v", v, err)
	}
	StopNode(t, n)

	StartNode(t, cfg)
	again, err := c.Volume(ctx, "db01")
	if err != nil {
		t.Fatal(err)
	}
	if again.UUID != v.UUID || again.SizeBytes != 2<<30 || again.Policy != v.Policy || again.Epoch != 2 || again.Generation != 1 || again.Mappings[0].LUN != 7 {
		t.Fatalf("%+v", again)
	}
	status, err := c.Status(ctx)
	if err != nil || status.State != api.Serving || status.Bucket.Conditional != "honoured" || status.VolumeStates["available"] != 1 || len(status.Portals) != 1 {
		t.Fatalf("%+v, %v", status, err)
	}
}

func TestRefusals(t *testing.T) {
	n := StartNode(t, NodeConfig(t))
	ctx := t.Context()
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, Target: IQN})
	CreateVolume(t, n, api.CreateVolume{Name: "w", SizeBytes: 8 << 20})
	create := func(r api.CreateVolume) error { _, err := n.CreateVolume(ctx, r); return err }
	change := func(r api.ChangeVolume) error { _, err := n.ChangeVolume(ctx, "v", r); return err }
	lun := func(r api.MapLUN) error { _, err := n.MapLUN(ctx, IQN, r); return err }
	for _, q := range []struct {
		err  error
		code api.Code
		text string
	}{
		{create(api.CreateVolume{Name: "v", SizeBytes: 1 << 20}), api.CodeConflict, "another name"},
		{create(api.CreateVolume{Name: "a/b", SizeBytes: 5, BlockSize: 7}), api.CodeInvalid, "invalid volume name"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1<<20 + 512, BlockSize: 4096}), api.CodeInvalid, "multiple"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 65 << 40}), api.CodeInvalid, "outside"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Ack: "quorum"}), api.CodeInvalid, "needs a cluster"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Ack: "disk"}), api.CodeInvalid, "invalid persistence level"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Ack: "object", Flush: "local"}), api.CodeInvalid, "weaker"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, OnUnmet: "panic"}), api.CodeInvalid, "on-unmet"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, DirtyBudgetBytes: 1 << 40}), api.CodeInvalid, "dirty budget"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, LUN: pointer(1)}), api.CodeInvalid, "--target"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Target: "nonsense"}), api.CodeInvalid, "iSCSI name"},
		{create(api.CreateVolume{Name: "x", SizeBytes: 1 << 20, Target: IQN, LUN: pointer(0)}), api.CodeConflict, "is in use"},
		{change(api.ChangeVolume{SizeBytes: pointer(int64(4 << 20))}), api.CodeInvalid, "cannot shrink"},
		{change(api.ChangeVolume{Flush: pointer("memory")}), api.CodeInvalid, "weaker"},
		{change(api.ChangeVolume{Ack: pointer("quorum")}), api.CodeInvalid, "needs a cluster"},
		{lun(api.MapLUN{Volume: "v"}), api.CodeConflict, "already"},
		{lun(api.MapLUN{Volume: "none"}), api.CodeNotFound, "no volume"},
		{lun(api.MapLUN{Volume: "w", LUN: pointer(256)}), api.CodeInvalid, "outside"},
		{n.UnmapLUN(ctx, IQN, 9), api.CodeNotFound, "no LUN 9"},
		{n.DeleteVolume(ctx, "v", api.DeleteVolume{}), api.CodeConflict, "lun unmap " + IQN + " 0"},
		{n.DeleteVolume(ctx, "none", api.DeleteVolume{}), api.CodeNotFound, "no volume"},
		{n.DeleteTarget(ctx, "iqn.2026-11.com.example:none"), api.CodeNotFound, "no target"},
		{n.RemoveACL(ctx, IQN, Initiator), api.CodeNotFound, "no ACL entry"},
	} {
		WantCode(t, q.err, q.code, q.text)
	}
	_, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "quorum"})
	WantCode(t, err, api.CodeInvalid, "cluster")
	if volumes, _ := n.Volumes(ctx); len(volumes) != 2 {
		t.Errorf("a refused request left a volume: %+v", volumes)
	}
}

// A deleted volume stays in the bucket and comes back from it with a new generation; a purged
// one is gone.
func TestDeleteRestorePurge(t *testing.T) {
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096, Compress: new(false)})
	data := bytes.Repeat([]byte("0123456789abcdef"), 4096)
	WriteBlocks(t, v.Medium(), 3, data)
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Volume(ctx, "v"); api.CodeOf(err) != api.CodeNotFound {
		t.Fatal(err)
	}
	var read gateway.ReadSoFar
	inspected, err := gateway.InspectBucket(ctx, cfg.Bucket.URL, true, &read)
	if err != nil || len(inspected) != 1 || inspected[0].Name != "v" || inspected[0].LSN != 1 || inspected[0].SizeBytes != 8<<20 || len(inspected[0].Damaged) != 0 {
		t.Fatalf("%+v, %v", inspected, err)
	}
	if read.Reads.Load() == 0 || read.Bytes.Load() < int64(len(data)) {
		t.Errorf("an inspection of %d bytes counts %d reads of %d", len(data), read.Reads.Load(), read.Bytes.Load())
	}
	_, err = n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: "none"})
	WantCode(t, err, api.CodeNotFound, "bucket inspect")
	restored, err := n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: "v", As: "w"})
	if err != nil {
		t.Fatal(err)
	}
	if restored.LSN != 1 || restored.Generation != volumelog.LineageStride || restored.Epoch <= 1 || restored.Volume.Name != "w" || restored.Volume.UUID != v.ID.String() || restored.Volume.BlockSize != 4096 {
		t.Fatalf("%+v", restored)
	}
	_, err = n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: v.ID.String()})
	WantCode(t, err, api.CodeConflict, "already")
	StopNode(t, n)

	n = StartNode(t, cfg)
	if got := ReadBlocks(t, n.VolumeByID(v.ID).Medium(), 3, 16); !bytes.Equal(got, data) {
		t.Fatal("the restored volume does not hold what was written")
	}
	if err := n.DeleteVolume(ctx, "w", api.DeleteVolume{Purge: true}); err != nil {
		t.Fatal(err)
	}
	if inspected, err = gateway.InspectBucket(ctx, cfg.Bucket.URL, false, new(gateway.ReadSoFar)); err != nil || len(inspected) != 0 {
		t.Fatalf("%+v, %v", inspected, err)
	}
}

// A volume that another node took over: whoever asks is told its name, how to take it back, and what a deletion loses.
func TestFencedVolume(t *testing.T) {
	first, second := NodeConfig(t), NodeConfig(t)
	second.Bucket = first.Bucket
	n, other := StartNode(t, first), StartNode(t, second)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096, Target: IQN})
	data := make([]byte, 64<<10)
	WriteBlocks(t, v.Medium(), 0, data)
	if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	if _, err := other.RestoreVolume(ctx, api.RestoreVolume{From: first.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	WriteBlocks(t, v.Medium(), 16, data)
	err := n.Drain(ctx)
	WantCode(t, err, api.CodeUnavailable, "volume v: ")
	if strings.Contains(err.Error(), "volume "+v.ID.String()+":") || !strings.Contains(err.Error(), "isergate volume show v") {
		t.Errorf("drain: %v", err)
	}
	_, err = n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})
	if err == nil || !strings.Contains(err.Error(), "isergate volume show v") {
		t.Errorf("wait: %v", err)
	}
	steps := []string{"isergate lun unmap " + IQN + " 0; isergate volume delete v)", "discards this node's dirty data", "isergate volume restore --from '" + first.Bucket.URL + "' --volume " + v.ID.String()}
	d, err := n.Volume(ctx, "v")
	if err != nil || d.State != "fenced" || d.DirtyBytes == 0 {
		t.Fatalf("%+v, %v", d, err)
	}
	events := func(kind string) string { // the event comes behind what it tells of
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
			for _, e := range n.Parts.Events.All() {
				if e.Type == kind {
					return e.Text
				}
			}
		}
		return ""
	}
	for _, step := range steps {
		if !strings.Contains(d.Reason, step) {
			t.Errorf("reason: %s", d.Reason)
		}
		if !strings.Contains(events("volume_fenced"), step) {
			t.Errorf("event: %s", events("volume_fenced"))
		}
	}
	if err := n.UnmapLUN(ctx, IQN, 0); err != nil {
		t.Fatal(err)
	}
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{}); err != nil {
		t.Fatal(err)
	}
	if text := events("volume_deleted"); !strings.Contains(text, "only this node's journal held are lost") {
		t.Errorf("event: %s", text)
	}
	if _, err := n.RestoreVolume(ctx, api.RestoreVolume{From: first.Bucket.URL, Volume: v.ID.String()}); err != nil {
		t.Error(err)
	}
}

// A deletion that a crash interrupted is finished by the next start.
func TestDeletionIsResumed(t *testing.T) {
	for _, purge := range []bool{false, true} {
		cfg := NodeConfig(t)
		n := StartNode(t, cfg)
		v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20})
		WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
		if _, err := n.Parts.Catalog.Update(func(s *catalog.State) error {
			s.Volumes[0].Deleting = &catalog.Deletion{Purge: purge}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		StopNode(t, n)
		n = StartNode(t, cfg)
		AwaitDeletions(t, n)
		if s := n.Parts.Catalog.State(); len(s.Volumes) != 0 {
			t.Fatalf("purge %v: %+v", purge, s.Volumes)
		}
		inspected, err := gateway.InspectBucket(t.Context(), cfg.Bucket.URL, false, new(gateway.ReadSoFar))
		if err != nil || (len(inspected) == 0) != purge {
			t.Fatalf("purge %v: %+v, %v", purge, inspected, err)
		}
		StopNode(t, n)
	}
}

func TestWhoGetsIn(t *testing.T) {
	cfg := NodeConfig(t)
	cfg.Demo = true
	n := StartNode(t, cfg)
	ctx := t.Context()
	if _, err := n.CreateTarget(ctx, api.CreateTarget{Name: strings.ToUpper(IQN)}); err != nil {
		t.Fatal(err)
	}
	authorize := func(who, target string) (iscsi.Access, error) { return n.Parts.Front.Authorize(ctx, who, target) }
	if _, err := authorize(Initiator, IQN); !errors.Is(err, iscsi.ErrForbidden) {
		t.Errorf("without an ACL entry: %v", err)
	}
	if _, err := authorize(Initiator, IQN+"x"); !errors.Is(err, iscsi.ErrNotFound) {
		t.Errorf("a target that is not there: %v", err)
	}
	if s, err := n.Status(ctx); err != nil || s.Open || len(s.OpenTargets) != 1 || s.OpenTargets[0] != gateway.DemoTarget {
		t.Errorf("status: %+v, %v", s, err)
	}
	if names := n.Parts.Front.Targets(ctx, Initiator); len(names) != 1 || names[0] != gateway.DemoTarget {
		t.Errorf("a stranger is told of %q", names)
	}
	if access, err := authorize(Initiator, gateway.DemoTarget); err != nil || access.CHAP != nil || !access.Units.Exists(0) {
		t.Errorf("the demo: %+v, %v", access, err)
	}
	if _, err := n.AddACL(ctx, IQN, api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte("0123456789abc"), MutualUser: "m", MutualSecret: []byte("0123456789xyz")}); err != nil {
		t.Fatal(err)
	}
	access, err := authorize(Initiator, IQN)
	if err != nil || access.CHAP == nil || access.CHAP.User != "u" || string(access.CHAP.Secret) != "0123456789abc" || access.CHAP.MutualUser != "m" || string(access.CHAP.MutualSecret) != "0123456789xyz" {
		t.Fatalf("%+v, %v", access, err)
	}
	if names := n.Parts.Front.Targets(ctx, Initiator); len(names) != 2 {
		t.Errorf("an initiator with an entry is told of %q", names)
	}
	for _, bad := range []api.AddACL{
		{Initiator: "x"}, {Initiator: Initiator, CHAPUser: "u"}, {Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte("short")},
		{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte("0123456789abc"), MutualUser: "m", MutualSecret: []byte("0123456789abc")},
	} {
		if _, err := n.AddACL(ctx, IQN, bad); api.CodeOf(err) != api.CodeInvalid {
			t.Errorf("%s: %v", bad.Initiator, err)
		}
	}
	if err := n.RemoveACL(ctx, IQN, Initiator); err != nil {
		t.Fatal(err)
	}
	if _, err := authorize(Initiator, IQN); !errors.Is(err, iscsi.ErrForbidden) {
		t.Errorf("after its entry was removed: %v", err)
	}
}

// Secrets are in the catalogue file and nowhere else.
func TestSecretsStayInTheCatalogue(t *testing.T) {
	cfg := NodeConfig(t)
	var log SyncBuffer
	n, err := TryNode(t, cfg, &log)
	if err != nil {
		t.Fatal(err)
	}
	c, err := api.NewClient("unix:"+cfg.API.Socket, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const secret = "moon-landing-1969"
	if _, err := c.CreateTarget(t.Context(), api.CreateTarget{Name: IQN}); err != nil {
		t.Fatal(err)
	}
	acl, err := c.AddACL(t.Context(), IQN, api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte(secret)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.AddACL(t.Context(), IQN, api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte(secret), MutualUser: "m", MutualSecret: []byte(secret)})
	targets, _ := c.Targets(t.Context())
	status, _ := c.Status(t.Context())
	shown, _ := json.Marshal([]any{acl, targets, status, err.Error()})
	w := httptest.NewRecorder()
	n.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	StopNode(t, n)
	for _, text := range []string{string(shown), w.Body.String(), log.String()} {
		if strings.Contains(text, secret) || strings.Contains(text, "bW9vbi1sYW5kaW5n") {
			t.Errorf("the secret is in %s", text)
		}
	}
}

func TestOneProcessPerDataDirectory(t *testing.T) {
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	second := cfg
	second.API.Socket += "2"
	if _, err := TryNode(t, second, io.Discard); !errors.Is(err, gateway.ErrLocked) || !strings.Contains(err.Error(), "--data-dir") {
		t.Fatal(err)
	}
	StopNode(t, n)
	StartNode(t, second)
}

func TestBusyAddressesAreNamed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cfg := NodeConfig(t)
	cfg.Portals = append(cfg.Portals, config.Portal{Listen: l.Addr().String(), Transport: config.TransportAuto})
	for _, there := range []bool{false, true} { // the data directory
		if there {
			if err := os.Mkdir(cfg.DataDir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := TryNode(t, cfg, io.Discard); err == nil || !strings.Contains(err.Error(), "--portal") {
			t.Fatal(err)
		}
		if _, err := os.Lstat(cfg.DataDir); !there && !errors.Is(err, fs.ErrNotExist) {
			t.Error("a data directory was made for a node that cannot serve")
		}
	}
	cfg.Portals = cfg.Portals[:1]
	cfg.API.Socket = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(cfg.API.Socket, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := TryNode(t, cfg, io.Discard); err == nil || !strings.Contains(err.Error(), "is not a socket") {
		t.Fatal(err)
	}
	// A socket that a crash left behind is replaced.
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: cfg.API.Socket + "2", Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	dead.SetUnlinkOnClose(false)
	_ = dead.Close()
	cfg.API.Socket += "2"
	StartNode(t, cfg)
	if info, err := os.Stat(cfg.API.Socket); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("%v, %v", info, err)
	}
}

// The service manager hears of readiness, of life and of the stop.
func TestSupervisor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "3000")
	first := make(chan string, 8)
	go func() { // passes each message on once, and reads all the time: signs of life would leave no room for the others
		heard, b := map[string]bool{}, make([]byte, 64)
		for {
			size, err := c.Read(b)
			if err != nil {
				return
			}
			if text := string(b[:size]); !heard[text] {
				heard[text] = true
				first <- text
			}
		}
	}()
	n := StartNode(t, NodeConfig(t))
	seen := map[string]bool{}
	for !seen["READY=1"] || !seen["WATCHDOG=1"] {
		seen[<-first] = true
	}
	stopped := make(chan error, 1)
	go func() { stopped <- n.Stop(context.Background()) }()
	for !seen["STOPPING=1"] {
		seen[<-first] = true
	}
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if s := host.NewSupervisor(func(k string) string {
		return map[string]string{"NOTIFY_SOCKET": "x", "WATCHDOG_USEC": "1", "WATCHDOG_PID": "1"}[k]
	}); s.Watchdog != 0 {
		t.Error("the watchdog of another process was taken")
	}
}

func TestMetrics(t *testing.T) {
	n := StartNode(t, NodeConfig(t))
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	families, err := n.Parts.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			key := f.GetName()
			for _, l := range m.Label {
				key += " " + l.GetName() + "=" + l.GetValue()
			}
			values[key] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	for key, want := range map[string]float64{
		"isergate_serving": 1,
		"isergate_volume_watermark_sequence stage=acked volume=v":      1,
		"isergate_volume_watermark_sequence stage=local volume=v":      1,
		"isergate_volume_contract_met volume=v":                        1,
		"isergate_volume_state state=available volume=v":               1,
		"isergate_volume_state state=failed volume=v":                  0,
		"isergate_volume_size_bytes volume=v":                          8 << 20,
		"isergate_volume_operations_total op=write result=ok volume=v": 1,
		"isergate_volume_bytes_total op=write volume=v":                4096,
		"isergate_events_total severity=info type=volume_created":      1,
	} {
		if got, there := values[key]; !there || got != want {
			t.Errorf("%s is %v (%v), want %v", key, got, there, want)
		}
	}
	if err := n.DeleteVolume(t.Context(), "v", api.DeleteVolume{Purge: true}); err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	n.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if strings.Contains(w.Body.String(), `volume="v"`) || !strings.Contains(w.Body.String(), "isergate_build_info{") {
		t.Error("series of a deleted volume are left")
	}
}

// A node serves profiles where it is told to, and nothing of them elsewhere.
func TestPprof(t *testing.T) {
	c := NodeConfig(t)
	c.Debug.Pprof = "127.0.0.1:0"
	n := StartNode(t, c)
	for path, want := range map[string]int{"/debug/pprof/goroutine?debug=1": http.StatusOK, "/debug/pprof/nonsense": http.StatusNotFound, "/metrics": http.StatusNotFound} {
		w := httptest.NewRecorder()
		gateway.PprofHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if w.Code != want {
			t.Errorf("%s: %d, want %d", path, w.Code, want)
		}
	}
	w := httptest.NewRecorder()
	api.Handler(api.Options{Service: n, Metrics: n.Metrics(), Logger: n.Parts.Log}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/debug/pprof/goroutine", nil))
	if w.Code == http.StatusOK {
		t.Error("the API serves profiles")
	}
}

// Volumes in the catalogue that cannot be opened do not keep the others from being served.
func TestAVolumeThatDoesNotOpen(t *testing.T) {
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	CreateVolume(t, n, api.CreateVolume{Name: "good", SizeBytes: 8 << 20, Target: IQN})
	bad := CreateVolume(t, n, api.CreateVolume{Name: "bad", SizeBytes: 8 << 20, Target: IQN})
	if _, err := n.Parts.Catalog.Update(func(s *catalog.State) error {
		s.VolumeByID(bad.ID).Bucket = "file:///dev/null/nothing"
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	v, err := n.Volume(t.Context(), "bad")
	if err != nil || v.State != string(cache.StateFailed) || v.Reason == "" || v.ContractMet {
		t.Fatalf("%+v, %v", v, err)
	}
	if v, err = n.Volume(t.Context(), "good"); err != nil || v.State != string(cache.StateAvailable) {
		t.Fatalf("%+v, %v", v, err)
	}
	_, err = n.WaitVolume(t.Context(), "bad", api.WaitVolume{Level: "local"})
	WantCode(t, err, api.CodeUnavailable, "not served")
	status, err := n.Status(t.Context())
	if err != nil || len(status.ContractUnmet) != 1 || status.ContractUnmet[0] != "bad" {
		t.Fatalf("%+v, %v", status, err)
	}
}

func TestLoginsAreRetryableUntilTheCatalogueIsCurrent(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewPlacedSite(w, "aaa")
		login := func(target string) error {
			return ErrorOf(s.Nodes[0].Gateway().Parts.Front.Authorize(w.T.Context(), "iqn.2026-01.example:host", target))
		}
		const unknown = "iqn.2026-01.example:unknown"
		s.Crash()
		NoError(w.T, s.Nodes[0].Start())
		for _, target := range []string{unknown, ""} {
			if err := login(target); !errors.Is(err, iscsi.ErrUnavailable) {
				w.T.Errorf("target %q before the first quorum: %v", target, err)
			}
		}
		NoError(w.T, s.Start())
		s.Await("the refusal is final", func() bool { return errors.Is(login(unknown), iscsi.ErrNotFound) })
		NoError(w.T, login(""))
	})
}
