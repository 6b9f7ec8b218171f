package e2e

import (
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/scsi"
)

func TestGeneratedClient(t *testing.T) {
	t.Parallel()
	generator := pinnedTool(t, "oapi-codegen")
	g, dir := newGateway(t).start(), t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(repoRoot, ".ci/apiclient"))); err != nil {
		t.Fatal(err)
	}
	_, document := g.callAPI("GET", "/v1/openapi.json", "")
	if err := os.WriteFile(dir+"/openapi.json", []byte(document), 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, generator, "-generate", "types,client", "-package", "main", "-o", dir+"/client.go", dir+"/openapi.json")
	got := must(t, "go", "run", "-C", dir, "-trimpath", ".", strings.TrimPrefix(g.api(), "unix:"))
	if want := "create v available\nmap v 0\noverview false\nvolume_mapped isergate lun unmap iqn.2026-11.com.example:generated 0\ndelete 200\ndelete 200\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	g.fails(1, "no volume", "volume", "show", "v")
}

func TestLabelsAndProgressThroughARestore(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "v", "--size", "16MiB", "--target", crashTarget)
	g.run("volume", "label", "v", "team=<b>a=b</b>", "old=1")
	g.run("volume", "label", "v", "old-")
	for _, bad := range []string{"team", "a b=c", "a=\n", "a=" + strings.Repeat("x", 2048)} {
		g.fails(2, "label", "volume", "label", "v", bad)
	}
	must(t, "qemu-io", "-f", "raw", "-c", "write -s "+g.noise(7, 1<<20)+" 0 1M", g.url(crashTarget, 0))
	g.run("drain")
	export := filepath.Join(t.TempDir(), "export")
	if err := os.WriteFile(export, []byte(g.run("config", "export")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.run("lun", "unmap", crashTarget, "0")
	g.run("volume", "delete", "v")
	g.run("volume", "restore", "--from", g.bucket(), "--volume", "v")
	g.run("config", "import", export)
	v := g.show("v")
	if naa := (scsi.Identity{UUID: uuid.MustParse(v.UUID)}).NAA(); fmt.Sprint(v.Labels) != "map[team:<b>a=b</b>]" || v.NAA != hex.EncodeToString(naa[:]) {
		t.Errorf("labels %v, NAA %s", v.Labels, v.NAA)
	}
	g.run("volume", "verify", "v")
	g.run("volume", "prefetch", "v")
	var all []api.Operation
	g.json(&all, "operations")
	for kind, least := range map[string]int64{"drain": 0, "restore": 1, "verify": 1 << 20, "prefetch": 1 << 20} {
		if !slices.ContainsFunc(all, func(op api.Operation) bool { return op.Kind == kind && op.State == "done" && op.Done >= least }) {
			t.Errorf("no finished %s in\n%s", kind, g.run("operations"))
		}
	}
	if _, reply := g.callAPI("GET", "/v1/capacity", ""); !strings.Contains(reply, `"provisioned_bytes":16777216`) {
		t.Error(reply)
	}
}

func TestAnyNodeDescribesTheCluster(t *testing.T) {
	t.Parallel()
	checkClusterAPI(t, "")
}

func TestUpgradeAPIWithAReleasedOwner(t *testing.T) {
	released := releasedBinary(t)
	t.Parallel()
	checkClusterAPI(t, released)
}

// checkClusterAPI asks one of two nodes about a volume that the other owns.
func checkClusterAPI(t *testing.T, ownerProgram string) {
	bucket := "file://" + t.TempDir()
	c := startNodes(t, bucket, 1, nil, func(g *gatewayProcess) {
		if ownerProgram != "" {
			g.program = ownerProgram
		}
	})
	c.create()
	owner, g := c.all[0], c.add(bucket, nil)
	c.join(g)
	c.inSync("crash", 2)
	has := func(text string, args ...string) {
		t.Helper()
		if out := g.run(args...); !strings.Contains(out, text) {
			t.Errorf("%s lacks %q:\n%s", args, text, out)
		}
	}
	secret := strings.TrimSpace(g.run("token", "create", "backup", "--role", "operator"))
	g.run("volume", "label", "crash", "team=db")
	g.run("volume", "set", "crash", "--on-unmet", "error") // the owner rewrites the catalogue
	has("team=db", "volume", "show", "crash")
	has("backup  operator", "token", "list")
	has("volume_created", "cluster", "events", "crash")
	g.fails(2, "secret", "token", "revoke", secret)
	g.run("token", "revoke", "backup")
	if log := g.run("audit"); strings.Count(log, `{"on_unmet":"error"}`) != 1 || ownerProgram == "" && !strings.Contains(log, "createVolume") {
		t.Errorf("want each change of each node once:\n%s", log)
	}
	if status, reply := g.callAPI("DELETE", "/v1/volumes/crash?idempotent=true", ""); status != 409 {
		t.Errorf("deleting a mapped volume: %d %s", status, reply)
	}
	if ownerProgram != "" {
		g.fails(1, "older release", "volume", "verify", "crash")
	}
	g.run("volume", "create", "other", "--size", "1MiB")
	owner.run("volume", "wait", "other", "--level", "object")
	owner.run("volume", "delete", "other")

	overview := func() (o api.Overview) {
		g.json(&o, "cluster", "status")
		return o
	}
	c.until("the overview shows the owner's view", func() bool {
		o := overview()
		v := o.Volumes[0]
		return o.Nodes[0].Reachable && o.Nodes[1].Reachable && v.ContractMet && v.ReplicasInSync == 2 && v.Labels["team"] == "db"
	})
	owner.kill()
	c.until("the volume is marked stale", func() bool { v := overview().Volumes[0]; return v.Stale && !v.ContractMet })
	has(" down ", "cluster", "status")
	for _, args := range [][]string{{"cluster", "events"}, {"cluster", "sessions"}, {"audit"}, {"operations"}} {
		if r := g.try(args...); r.code != 0 || !strings.Contains(r.stderr, "is unreachable") {
			t.Errorf("%s: exit %d: %s", args, r.code, r.stderr)
		}
	}
}
