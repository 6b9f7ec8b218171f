package gateway_test

import (
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/internal/testtier"
)

// Each step changes some keys and restarts a node with data. A new key needs a place in a step.
func TestKeysChangeOnANodeWithData(t *testing.T) {
	testtier.SlowUnderRace(t)
	dir, own, seen := t.TempDir(), OwnNet(t), map[string]bool{}
	NoError(t, os.WriteFile(dir+"/key", []byte(strings.Repeat("1", 64)), 0o600))
	authority, err := sitesetup.NewAuthority()
	NoError(t, err)
	NoError(t, os.WriteFile(dir+"/authority.key", authority, 0o600))
	NoError(t, os.Mkdir(dir+"/j", 0o700))
	NoError(t, os.Mkdir(dir+"/r", 0o700))
	receiver := httptest.NewTLSServer(http.NotFoundHandler())
	defer receiver.Close()
	private, err := x509.MarshalPKCS8PrivateKey(receiver.TLS.Certificates[0].PrivateKey)
	NoError(t, err)
	NoError(t, os.WriteFile(dir+"/tls.key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
	NoError(t, os.WriteFile(dir+"/tls.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: receiver.Certificate().Raw}), 0o600))
	settings, letters := map[string]any{}, ""
	for i, step := range []struct{ keys, move, warning string }{
		{keys: `data_dir: DIR/d, portals: ["127.0.0.1:0"], bucket.url: "file://DIR/a", cache.journal: 160MiB, cache.segment: 32MiB, cache.read_cache: 96MiB`},
		{keys: `cache.segment: 40MiB, cache.read_cache: 64MiB, cache.arena: 32MiB, cache.map_memory: 16MiB, cache.read_cache_memory: 16MiB,
			cache.dirty_budget: 16MiB, cache.object: 1MiB, cache.object_age: 1s, cache.destage_parallel: 1, cache.destage_parallel_max: 2, cache.unmet_after: 30s, cache.command_wait: 60s,
			cache.journal_dir: DIR/j, cache.no_syncfs: true, memory: 768MiB, name: other, open: true, deletion_delay: 7d, api.socket: DIR/s, log.level: warn, log.format: json,
			iscsi.require_discovery_chap: true, iscsi.max_sessions: 64, iscsi.max_logins: 64, iser.memory: 64MiB, iser.no_crc: true, iser.no_send_invalidate: true,
			gc.manual: true, gc.grace: 1h, gc.min_age: 1h, gc.keeps_deleted: true, gc.keep_tombstones: 14d, encryption.key_file: DIR/key,
			scrub.disabled: true, scrub.interval: 2d, scrub.read_period: 30d, scrub.recovery_interval: 14d, scrub.no_reads: true,
			cost.currency: EUR, cost.storage_per_gib: 0.1, cost.put_per_thousand: 0.1, cost.get_per_thousand: 0.1, cost.egress_per_gib: 0.1,
			encryption.default: true, ignore_site_settings: [memory], cost.monthly_budget: 100, cost.mirrors: {far: {egress_per_gib: 0}},
			destage.rate: 100MiB/s, destage.time_zone: UTC, destage.windows: ["mon-fri 08:00-18:00 50MiB/s"]`, warning: "keeps 32MiB"},
		{keys: `data_dir: DIR/e, cache.segment: 32MiB, cache.journal: 128MiB, bucket.url: "file://DIR/b", bucket.single_writer: true, bucket.extend_locks: true, bucket.requests: 8,
			encryption.key_file: "", encryption.key_command: cat DIR/key, portals: ["NET.1:7401,transport=tcp"],
			metrics.listen: "127.0.0.1:0", metrics.no_volume_histograms: true, dashboard.listen: "127.0.0.1:0", debug.pprof: "127.0.0.1:0",
			cluster.listen: "NET.1:7400", cluster.advertise: "NET.1:7400", cluster.zone: z, cluster.lease: 10s, cluster.witness: true`,
			move: "/d /e", warning: gateway.ServesAlone},
		{keys: `cache.journal: 160MiB, cache.journal_dir: DIR/j, cache.read_cache_dir: DIR/r, demo: true,
			bucket.sse: "aws:kms", bucket.sse_kms_key_id: k, bucket.storage_class: STANDARD_IA,
			api.listen: "127.0.0.1:0", api.tls_cert: DIR/tls.crt, api.tls_key: DIR/tls.key, api.token_file: DIR/key,
			dashboard.tls_cert: DIR/tls.crt, dashboard.tls_key: DIR/tls.key, dashboard.loopback: true, api.authority_key: DIR/authority.key, cluster.token_file: DIR/absent,
			webhook.token_file: DIR/key, webhook.format: slack, webhook.url: "` + receiver.URL + `"`,
			move: "/e/journal /j/journal", warning: "cluster.witness has no effect"},
		{keys: `cache.journal_dir: ""`, warning: "the journal is still in " + dir + "/j"},
	} {
		var changes map[string]any
		NoError(t, yaml.Unmarshal([]byte("{"+strings.NewReplacer("DIR", dir, "NET", own, "\t", " ").Replace(step.keys)+"}"), &changes))
		for key, value := range changes {
			seen[key] = i > 0
			into := settings
			if section, rest, ok := strings.Cut(key, "."); ok {
				if settings[section] == nil {
					settings[section] = map[string]any{}
				}
				into, key = settings[section].(map[string]any), rest
			}
			into[key] = value
		}
		text, err := yaml.Marshal(settings)
		NoError(t, err)
		NoError(t, os.WriteFile(dir+"/c", text, 0o600))
		if from, to, ok := strings.Cut(step.move, " "); ok {
			NoError(t, os.Rename(dir+from, dir+to))
		}
		c, err := config.Load(dir+"/c", config.Flags{})
		NoError(t, err)
		n, err := TryNode(t, c, io.Discard)
		if err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		if len(n.Parts.Front.Addresses()) == 0 || !strings.Contains(strings.Join(n.Parts.Cfg.Warnings(), "\n"), step.warning) {
			t.Fatalf("step %d: portals %v, warnings %q", i, n.Parts.Front.Addresses(), n.Parts.Cfg.Warnings())
		}
		if c.Cluster.Witness && n.InitCluster(t.Context()) == nil {
			t.Fatal("the node has created a cluster, in which it would not serve")
		}
		if i == 0 {
			CreateVolume(t, n, Lettered)
		}
		_, v := Served(t, "v", n)
		WantLetters(t, v, letters)
		letters += string(rune('a' + i))
		WriteLetter(t, v, letters[i])
		StopNode(t, n)
	}

	var walk func(prefix string, section reflect.Type)
	walk = func(prefix string, section reflect.Type) {
		for _, f := range reflect.VisibleFields(section) {
			switch name := f.Tag.Get("yaml"); {
			case name == "" || name == "-" || seen[prefix+name]:
			case f.Type.Kind() == reflect.Struct:
				walk(prefix+name+".", f.Type)
			default:
				t.Errorf("no step changes %s", prefix+name)
			}
		}
	}
	walk("", reflect.TypeFor[config.Config]())
}
