package gateway

import (
	"io"
	"os"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/gateway/config"
)

// Each step changes some keys and restarts a node with data. A new key needs a place in a step.
func TestKeysChangeOnANodeWithData(t *testing.T) {
	t.Parallel()
	dir, seen := t.TempDir(), map[string]bool{}
	noError(t, os.WriteFile(dir+"/key", []byte(strings.Repeat("1", 64)), 0o600))
	noError(t, os.Mkdir(dir+"/j", 0o700))
	noError(t, os.Mkdir(dir+"/r", 0o700))
	settings, letters := map[string]any{}, ""
	for i, step := range []struct{ keys, move, warning string }{
		{keys: `data_dir: DIR/d, portals: ["127.0.0.1:0"], bucket.url: "file://DIR/a", cache.journal: 160MiB, cache.segment: 32MiB, cache.read_cache: 96MiB`},
		{keys: `cache.segment: 40MiB, cache.read_cache: 64MiB, cache.arena: 32MiB, cache.map_memory: 16MiB, cache.read_cache_memory: 16MiB,
			cache.dirty_budget: 16MiB, cache.object: 1MiB, cache.object_age: 1s, cache.destage_parallel: 1, cache.unmet_after: 30s, cache.command_wait: 60s,
			cache.no_syncfs: true, memory: 768MiB, name: other, open: true, api.socket: DIR/s, log.level: warn, log.format: json,
			iscsi.require_discovery_chap: true, iscsi.max_sessions: 64, iscsi.max_logins: 64, iser.memory: 64MiB, iser.no_crc: true, iser.no_send_invalidate: true,
			gc.manual: true, gc.grace: 1h, gc.min_age: 1h, gc.keeps_deleted: true, gc.keep_tombstones: 14d, encryption.key_file: DIR/key,
			scrub.disabled: true, scrub.interval: 2d, scrub.read_period: 30d, scrub.recovery_interval: 14d, scrub.no_reads: true,
			cost.currency: EUR, cost.storage_per_gib: 0.1, cost.put_per_thousand: 0.1, cost.get_per_thousand: 0.1, cost.egress_per_gib: 0.1,
			destage.rate: 100MiB/s, destage.time_zone: UTC, destage.windows: ["mon-fri 08:00-18:00 50MiB/s"]`, warning: "keeps 32MiB"},
		{keys: `data_dir: DIR/e, cache.segment: 32MiB, cache.journal: 128MiB, bucket.url: "file://DIR/b", bucket.single_writer: true, bucket.requests: 8,
			encryption.key_file: "", encryption.key_command: cat DIR/key, portals: ["127.0.0.1:0,transport=tcp"],
			metrics.listen: "127.0.0.1:0", metrics.no_volume_histograms: true, dashboard.listen: "127.0.0.1:0", debug.pprof: "127.0.0.1:0"`, move: "/d /e"},
		{keys: `cache.journal: 160MiB, cache.journal_dir: DIR/j, cache.read_cache_dir: DIR/r, demo: true`, move: "/e/journal /j/journal"},
	} {
		var changes map[string]any
		noError(t, yaml.Unmarshal([]byte("{"+strings.NewReplacer("DIR", dir, "\t", " ").Replace(step.keys)+"}"), &changes))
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
		noError(t, err)
		noError(t, os.WriteFile(dir+"/c", text, 0o600))
		if from, to, ok := strings.Cut(step.move, " "); ok {
			noError(t, os.Rename(dir+from, dir+to))
		}
		c, err := config.Load(dir+"/c", config.Flags{})
		noError(t, err)
		n, err := tryNode(t, c, io.Discard)
		if err != nil || !strings.Contains(strings.Join(c.Warnings(), "\n"), step.warning) {
			t.Fatalf("step %d: %v, warnings %q", i, err, c.Warnings())
		}
		if i == 0 {
			createVolume(t, n, lettered)
		}
		_, v := served(t, "v", n)
		wantLetters(t, v, letters)
		letters += string(rune('a' + i))
		writeLetter(t, v, letters[i])
		stopNode(t, n)
	}

	// These are left out, because they need S3, a certificate, a receiver or a cluster.
	for _, key := range strings.Fields(`bucket.sse bucket.sse_kms_key_id bucket.storage_class api.listen api.tls_cert api.tls_key api.token_file
		dashboard.tls_cert dashboard.tls_key webhook.url webhook.token_file webhook.format cluster.listen cluster.zone cluster.lease cluster.advertise cluster.witness`) {
		seen[key] = true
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
