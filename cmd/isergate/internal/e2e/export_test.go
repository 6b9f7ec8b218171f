package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestLostSiteReturnsInTwoCommands(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, g, lost *gatewayProcess, _ bool) {
		const host, secured, secret = "iqn.2026-11.com.example:host", target + ".secured", "0123456789abcdef"
		dir := t.TempDir()
		file := func(name, text string) string {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return filepath.Join(dir, name)
		}
		export, key, chap := filepath.Join(dir, "site.json"), file("key", "correct horse battery\n"), file("chap", secret)
		lost.run("volume", "create", "v", "--size", "8M", "--target", target)
		lost.eachBlock("write", 1)
		lost.unmapAndDelete() // the bucket keeps it, under a name that is used again
		lost.run("volume", "create", "first-name", "--size", "8M", "--target", target, "--dirty-budget", "16M")
		lost.eachBlock("write", 4)
		lost.run("drain")
		lost.run("volume", "create", "w", "--size", "8M", "--target", secured, "--lun", "3")
		lost.run("acl", "add", secured, host, "--chap-user", "u", "--chap-secret-file", chap)
		lost.run("config", "export", export, "--passphrase-file", key)
		lost.fails(exitFailed, "has CHAP secrets", "config", "export", export)
		lost.fails(exitFailed, "not an export", "config", "export", key)
		lost.run("volume", "rename", "first-name", "v")
		lost.run("volume", "set", "w", "--ack", "object") // newer than the export
		lost.run("drain")
		lost.kill()
		if text, _ := os.ReadFile(export); bytes.Contains(text, []byte(secret)) || bytes.Contains(text, []byte("MDEyMzQ1Njc4OWFi")) {
			t.Fatalf("the export shows the secret:\n%s", text)
		}

		g.fails(exitFailed, "restore --all", "config", "import", export, "--passphrase-file", key)
		g.run("volume", "restore", "--all", "--from", g.bucket())
		g.fails(exitFailed, "config import", "config", "export", export, "--passphrase-file", key)
		g.fails(exitFailed, "--passphrase-file", "config", "import", export)
		g.fails(exitUsage, "wrong passphrase", "config", "import", export, "--passphrase-file", chap)
		g.fails(exitUsage, "cannot read", "config", "import", chap)
		g.run("config", "import", export, "--skip-missing", "--dry-run")
		var targets []api.Target
		if g.json(&targets, "target", "list"); len(targets) != 0 {
			t.Fatalf("refused imports left %+v", targets)
		}
		var done api.Imported
		g.json(&done, "config", "import", export, "--passphrase-file", key)
		g.eachBlock("read", 4)
		must(t, "iscsi-inq", "-i", host, strings.Replace(g.url(secured, 3), "://", "://u%"+secret+"@", 1))
		if r := execute(t, nil, "iscsi-inq", "-i", host, g.url(secured, 3)); r.code == 0 {
			t.Error("the imported entry asks for no secret")
		}
		var all []api.Volume
		g.json(&all, "volume", "list")
		if len(all) != 3 || all[0].Name != "v" || all[0].DirtyBudgetBytes != 16<<20 || len(all[0].Mappings) != 1 ||
			all[1].Name != "v-"+all[1].UUID[:8] || all[2].Policy.Ack != "object" || len(done.Warnings) != 1 {
			t.Errorf("%+v\n%+v", all, done)
		}

		g.run("volume", "restore", "--all", "--from", g.bucket())
		if g.json(&done, "config", "import", export); len(done.Changes) != 0 {
			t.Errorf("a repeated import made changes: %q", done.Changes)
		}
		g.fails(exitFailed, "another name", "volume", "rename", "v", "w")
		g.fails(exitUsage, "volume name", "volume", "rename", "v", "a/b")
		g.run("volume", "rename", "v", "renamed")
		g.eachBlock("read", 4)
		if _, metrics := g.callAPI("GET", "/metrics", ""); strings.Contains(metrics, `volume="v"`) || !strings.Contains(metrics, `op="read",volume="renamed"`) {
			t.Error("the metrics do not follow the new name")
		}
		g.run("volume", "wait", "renamed", "--level", "object")
		if out := g.run("bucket", "inspect", g.bucket()); !strings.Contains(out, "renamed") {
			t.Errorf("the bucket does not know the new name:\n%s", out)
		}
	})
}
