package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestTypedAndSavedInput(t *testing.T) {
	t.Parallel()
	need(t, "iscsi-inq")
	dir := t.TempDir()
	g := newGatewayOn(t, filepath.Join(dir, "bucket"), "cache: {journal: 0.2G, segment: 40MB, read_cache: 0.1G, arena: 50MB, read_cache_memory: 20MB, object: 1.1M}\n").start()
	for _, c := range []struct {
		args    string
		size    int64
		rounded bool
	}{
		{"create a --size 100MB --ack LOCAL --on-unmet Error --target " + target, 100000256, true},
		{"create b --size 1.1G --block-size 4K", 1181118464, true},
		{"create c --size 10Gi", 10 << 30, false},
		{"resize c +20G", 30 << 30, false},
		{"resize b 2GB", 2000003072, true},
		{"wait c --level Object --timeout 1d", 30 << 30, false},
	} {
		r := g.try(strings.Fields("--output json volume " + c.args)...)
		var v api.Volume
		if err := json.Unmarshal([]byte(r.stdout), &v); err != nil || v.SizeBytes != c.size || strings.Contains(r.stderr, "rounded up") != c.rounded {
			t.Errorf("%s: %d bytes, %v: %s", c.args, v.SizeBytes, err, r.stderr)
		}
	}
	g.fails(exitUsage, "30s or 30min", "status", "--wait", "30")
	g.run("bucket", "inspect", g.bucket())

	const host, secret = "iqn.2026-11.com.example:host", "Abcdefgh12345678"
	for text, clean := range map[string]bool{"\ufeff" + secret + "\r\n": true, secret + "\n\n": true, secret + " \r\n": false} {
		if err := os.WriteFile(dir+"/secret", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		added := g.try("acl", "add", target, host, "--chap-user", "u", "--chap-secret-file", dir+"/secret")
		login := execute(t, nil, "iscsi-inq", "-i", host, strings.Replace(g.url(target, 0), "://", "://u%"+secret+"@", 1))
		if added.code != exitOK || strings.Contains(added.stderr, "trailing space") == clean || (login.code == 0) != clean {
			t.Errorf("%q: %+v, %+v", text, added, login)
		}
	}
}
