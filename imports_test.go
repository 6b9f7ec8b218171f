// Package isergate_test holds the rules that span packages.
package isergate_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/isergate/isergate"

// pkg is what go list says about a package, as far as it matters here.
type pkg struct {
	ImportPath string
	Imports    []string
}

// rule is one line of the layout: packages that match From (and not Except) import
// nothing that matches Never. A pattern is a path that matches itself; with /... behind it
// also all below. A * stands for part of a name. Paths within the module are written without its name.
type rule struct {
	From, Except, Never []string
	Why                 string
}

// shared are the packages that every layer may import.
var shared = []string{"objectstore/backoff"}

// The top-level internal directory holds the packages that several trees use, if only in their tests.
// They import no tree. Go lets only its parent's tree import an internal package, so these exceptions
// could move nowhere else without becoming public API.
var (
	// The engine and the gateway both count requests, with a wrapper of objectstore.Bucket.
	meter = []string{"internal/meter"}
	// The tests of gateway and of cmd both start gateways, with a configuration and an API client.
	sitetest = []string{"internal/sitetest"}
	// The command init and the gateway's simulation both need the settings of a new site.
	initconfig = []string{"internal/initconfig"}
)

// testsite is the harness of the gateway's tests. Like a test file, it may import anything.
const testsite = "gateway/internal/testsite"

// commandLine holds the packages of the command line.
const commandLine = "cmd/isergate/internal/"

var rules = []rule{
	{
		From:   []string{"internal/..."},
		Except: slices.Concat(meter, sitetest, initconfig),
		Never:  slices.Concat(meter, sitetest, initconfig, []string{"cache/...", "cluster/...", "cmd/...", "gateway/...", "iser/...", "objectstore/..."}),
		Why:    "internal is below every tree",
	},
	{
		From:  meter,
		Never: []string{"cache/...", "cluster/...", "gateway/...", "iser/..."},
		Why:   "the meter knows only buckets",
	},
	{
		From:  []string{"iser/...", "objectstore/..."},
		Never: meter,
		Why:   "imports point downwards",
	},
	{
		From:  slices.Concat(sitetest, initconfig, []string{"cmd/isergate/internal/exercise"}),
		Never: slices.Concat(meter, []string{"cache/...", "cluster/...", "gateway", "objectstore/..."}),
		Why:   "these use a gateway as any client does",
	},
	{
		From:   []string{module + "/..."},
		Except: []string{"internal/...", "cmd/..."},
		Never:  sitetest,
		Why:    "only tests start gateways this way",
	},
	{
		From:  shared,
		Never: []string{module + "/..."},
		Why:   "what every layer imports depends on none",
	},
	{
		From:  []string{"iser/scsi/..."},
		Never: []string{"iser", "iser/iscsi/...", "iser/tcp/...", "iser/rdma/...", "iser/iwarp/...", "iser/verbs/...", "iser/portal/...", "net"},
		Why:   "the logical unit knows no transport",
	},
	{
		From:  []string{"iser/scsi/reservation"},
		Never: []string{"iser/...", "context", "io/...", "net/...", "os/...", "sync/...", "time"},
		Why:   "persistent reservations are a state machine: what does I/O and waits is around it",
	},
	{
		From:  []string{"iser/iscsi/..."},
		Never: []string{"iser", "iser/tcp/...", "iser/rdma/...", "iser/iwarp/...", "iser/verbs/...", "iser/portal/..."},
		Why:   "the iSCSI core knows no transport",
	},
	{
		From:  []string{"iser"},
		Never: []string{"iser/tcp/...", "iser/iwarp/...", "iser/verbs/...", "iser/portal/..."},
		Why:   "the iSER datamover knows no RDMA provider",
	},
	{
		From:  []string{"iser/tcp/...", "iser/rdma/...", "iser/iwarp/...", "iser/verbs/..."},
		Never: []string{"iser", "iser/portal/...", "iser/initiator/..."},
		Why:   "datamover, provider interface and providers stand below what uses them",
	},
	{
		From:  []string{"iser/rdma/...", "iser/iwarp/...", "iser/verbs/..."},
		Never: []string{"iser/iscsi/...", "iser/scsi/...", "iser/tcp/..."},
		Why:   "RDMA knows no iSCSI",
	},
	{
		From:   []string{module + "/..."},
		Except: []string{"iser", "iser/iwarp/...", "iser/portal/...", "iser/initiator/..."},
		Never:  []string{"iser/iwarp/..."},
		Why:    "the software RNIC is wired by the portal, and by the initiator",
	},
	{
		From:  []string{"iser/..."},
		Never: []string{"cache/...", "cluster/...", "objectstore/...", "gateway/...", "cmd/..."},
		Why:   "the front knows no volumes, policies or S3",
	},
	{
		From:  []string{"cache/..."},
		Never: []string{"cluster/...", "iser/...", "gateway/...", "cmd/..."},
		Why:   "the cache declares what it calls",
	},
	{
		From:  []string{"cache/internal/..."},
		Never: []string{"cache"},
		Why:   "a part reaches its volume only through its Host",
	},
	partImports("work"),
	partImports("home", "work"),
	partImports("tier", "work", "home"),
	partImports("gather", "work", "home"),
	partImports("destage", "work", "home"),
	partImports("integrity", "work", "home", "destage"),
	{
		From:  []string{"cache/internal/work", "cache/internal/home", "cache/internal/tier", "cache/internal/integrity"},
		Never: []string{"cache/journal"},
		Why:   "only destage and collection know the journal's records",
	},
	{
		From:  []string{"objectstore/..."},
		Never: []string{"cache/...", "cluster/...", "iser/...", "gateway/...", "cmd/..."},
		Why:   "the object store is the lowest layer",
	},
	{
		From:  []string{"cluster/..."},
		Never: []string{"iser/...", "gateway/...", "cmd/..."},
		Why:   "the cluster knows no CDBs",
	},
	{
		From:  []string{"cluster/replication"},
		Never: []string{"cache/...", "cluster/...", "objectstore/...", "github.com/hashicorp/...", "context", "io/...", "net/...", "os/...", "sync/..."},
		Why:   "the replication protocol is a state machine: what does I/O and waits is its driver",
	},
	{
		From:  []string{"gateway/..."},
		Never: []string{"cmd/...", "iser/initiator/..."},
		Why:   "imports point downwards",
	},
	{
		From:   []string{"gateway/internal/..."},
		Except: []string{"gateway/internal/admin/...", "gateway/internal/seam"},
		Never:  []string{"gateway", "gateway/internal/admin/..."},
		Why:    "only the root package wires a node and its verbs",
	},
	{
		From:  []string{"gateway/internal/admin/..."},
		Never: []string{"gateway", "gateway/internal/admin"},
		Why:   "a part of admin declares what it needs",
	},
	{
		From:   []string{"gateway/..."},
		Except: []string{"gateway"},
		Never:  []string{"gateway/internal/seam"},
		Why:    "only tests reach into a node",
	},
	verbImports("base"),
	verbImports("volumes"),
	verbImports("hosts"),
	verbImports("stores"),
	verbImports("recovery"),
	verbImports("report"),
	verbImports("configure"),
	verbImports("snapshots", "volumes"),
	verbImports("images", "volumes", "snapshots"),
	verbImports("siteconfig", "snapshots"),
	verbImports("guards", "snapshots"),
	verbImports("switchover", "volumes", "siteconfig"),
	{
		From:  []string{"gateway/internal/admin/hosts"},
		Never: []string{"cluster", "cluster/link", "cluster/replicator", "gateway/forward", "gateway/internal/member"},
		Why:   "hosts knows only the cluster's record types",
	},
	{
		From:  []string{"gateway/internal/rules", "gateway/internal/settings"},
		Never: []string{"gateway/internal/fleet", "gateway/internal/buckets", "context", "net/...", "os/..."},
		Why:   "rules and settings do no I/O",
	},
	{
		From:   []string{"gateway/internal/..."},
		Except: []string{"gateway/internal/admin", "gateway/internal/admin/hosts", "gateway/internal/member", "gateway/internal/seam"},
		Never:  []string{"cluster/...", "gateway/forward", "gateway/internal/member"},
		Why:    "one node and a cluster share this code; what differs is behind volume.Ownership",
	},
	{
		From:   []string{"gateway/internal/..."},
		Except: []string{"gateway/internal/admin/...", "gateway/internal/member", "gateway/internal/seam"},
		Never:  []string{"gateway/internal/volume", "gateway/internal/frontend"},
		Why:    "the reconciler and the frontend stand above the other packages, and apart",
	},
	{
		From:  []string{"cmd/isergate/..."},
		Never: []string{"iser", "iser/iscsi/...", "iser/scsi/...", "iser/tcp/...", "iser/rdma/...", "iser/portal/...", "cache/...", "cluster/..."},
		Why:   "the gateway is wired by gateway; what measures it is a client",
	},
	{
		From:   []string{"cmd/isergate/..."},
		Except: []string{commandLine + "commands"},
		Never:  []string{commandLine + "*cmd"},
		Why:    "only package commands imports a group; what groups share belongs in cmdshared or view",
	},
	{
		From:  []string{commandLine + "cli", commandLine + "view"},
		Never: []string{commandLine + "cmdshared"},
		Why:   "imports point downwards",
	},
	{
		From:  []string{commandLine + "view"},
		Never: []string{commandLine + "cli", "github.com/spf13/...", "os/..."},
		Why:   "view only formats",
	},
	{
		From:  []string{"cmd/isergate-bench/..."},
		Never: []string{"cache", "cluster/...", "gateway", "iser", "iser/iscsi", "iser/scsi/...", "iser/tcp/...", "iser/rdma/...", "iser/portal/..."},
		Why:   "the benchmark measures processes, by what any client can use",
	},
	{
		From:   []string{module + "/..."},
		Except: []string{"objectstore/..."},
		Never:  []string{"github.com/aws/..."},
		Why:    "objectstore is the only importer of the AWS SDK",
	},
	{
		From:   []string{module + "/..."},
		Except: []string{"cluster/..."},
		Never:  []string{"github.com/hashicorp/raft/...", "github.com/hashicorp/raft-wal/...", "github.com/hashicorp/raft-boltdb/..."},
		Why:    "cluster is the only importer of Raft",
	},
}

// partImports returns the rule that a part of the volume engine imports only the given other parts.
func partImports(part string, allowed ...string) rule {
	r := rule{From: []string{"cache/internal/" + part}, Why: "the parts of a volume are layered"}
	for _, other := range []string{"work", "home", "tier", "destage", "integrity", "gc"} {
		if !slices.Contains(allowed, other) {
			r.Never = append(r.Never, "cache/internal/"+other)
		}
	}
	return r
}

// verbImports returns the rule that a part of admin imports only base and the given other parts.
func verbImports(part string, allowed ...string) rule {
	r := rule{From: []string{"gateway/internal/admin/" + part}, Why: "the parts of admin are layered"}
	for _, other := range []string{"volumes", "hosts", "snapshots", "images", "siteconfig", "stores", "switchover", "recovery", "report"} {
		if !slices.Contains(allowed, other) {
			r.Never = append(r.Never, "gateway/internal/admin/"+other)
		}
	}
	return r
}

// TestOnlyFleetCreatesPeerClients checks a rule that imports cannot express.
func TestOnlyFleetCreatesPeerClients(t *testing.T) {
	out, err := exec.Command("grep", "-rlE", "--include=*.go", "--exclude=*_test.go", "--exclude-dir=node_modules", "--exclude-dir=testsite", `api\.(NewClientOver|ReasonRouteNotFound)|no such call`, "gateway").Output()
	if err != nil {
		t.Fatal(err)
	}
	for file := range strings.FieldsSeq(string(out)) {
		if !strings.HasPrefix(file, "gateway/internal/fleet/") {
			t.Errorf("%s creates a client for a peer, or recognizes an older one: use package fleet", file)
		}
	}
}

// binary is the package that users run.
const binary = module + "/cmd/isergate"

// testSupport is what none of the packages that make up the binary may import.
var testSupport = []string{"testing", testsite, commandLine + "clitest", "cache/internal/parttest", "internal/refsite", "internal/sitetest", "objectstore/buckettest/...", "objectstore/faulty/...", "objectstore/s3test/...", "iser/lab/...", "iser/internal/rdmatest"}

// linked returns the packages of the module that end up in the binary.
func linked(pkgs []pkg) []pkg {
	byPath := make(map[string]pkg)
	for _, p := range pkgs {
		byPath[p.ImportPath] = p
	}
	var out []pkg
	var visit func(path string)
	visit = func(path string) {
		p, ok := byPath[path]
		if !ok {
			return
		}
		delete(byPath, path)
		out = append(out, p)
		for _, imported := range p.Imports {
			visit(imported)
		}
	}
	visit(binary)
	return out
}

// TestGatewayLinksNoGRPC keeps the CSI driver's dependencies out of the gateway, also indirect ones.
func TestGatewayLinksNoGRPC(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", binary).CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, out)
	}
	for path := range strings.FieldsSeq(string(out)) {
		if matches([]string{"google.golang.org/grpc/...", "k8s.io/...", "github.com/container-storage-interface/...", "cmd/isergate-csi/..."}, path) {
			t.Errorf("the gateway links %s", path)
		}
	}
}

// matches reports whether name is one of patterns.
func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		base, tree := strings.CutSuffix(p, "/...")
		if top, _, _ := strings.Cut(base, "/"); slices.Contains([]string{"cache", "cluster", "cmd", "gateway", "internal", "iser", "objectstore"}, top) {
			base = module + "/" + base
		}
		same, _ := path.Match(base, name) // the patterns are valid
		return same || tree && strings.HasPrefix(name, base+"/")
	})
}

// violations returns one line for each import that breaks a rule.
func violations(pkgs []pkg) []string {
	var out []string
	for _, p := range pkgs {
		if matches([]string{testsite}, p.ImportPath) {
			continue
		}
		for _, r := range rules {
			if !matches(r.From, p.ImportPath) || matches(r.Except, p.ImportPath) {
				continue
			}
			for _, imported := range p.Imports {
				if matches(r.Never, imported) && !matches(shared, imported) {
					out = append(out, fmt.Sprintf("%s imports %s: %s", p.ImportPath, imported, r.Why))
				}
			}
		}
	}
	for _, p := range linked(pkgs) {
		for _, imported := range p.Imports {
			detectsTests := p.ImportPath == module+"/internal/invariants" && imported == "testing"
			if matches(testSupport, imported) && !detectsTests {
				out = append(out, fmt.Sprintf("%s imports %s: test support stays out of the binary", p.ImportPath, imported))
			}
		}
	}
	return out
}

// listPackages returns all packages of the module.
func listPackages(t *testing.T) []pkg {
	cmd := exec.Command("go", "list", "-e", "-json=ImportPath,Imports", "./...")
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v: %s", err, exit.Stderr)
		}
		t.Fatal(err)
	}
	var pkgs []pkg
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		if err := d.Decode(&p); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		pkgs = append(pkgs, p)
	}
	if len(pkgs) < 5 {
		t.Fatalf("go list found %d packages", len(pkgs))
	}
	return pkgs
}

// TestImportRules holds the module to the layout. Test files are free.
func TestImportRules(t *testing.T) {
	for _, v := range violations(listPackages(t)) {
		t.Error(v)
	}
}

// TestImportRulesCatch breaks each rule once.
func TestImportRulesCatch(t *testing.T) {
	for _, c := range []struct {
		from, imports string
		want          bool
	}{
		{"internal/fair", "objectstore", true},
		{"internal/meter", "objectstore", false},
		{"internal/meter", "cache", true},
		{"objectstore", "internal/meter", true},
		{"cmd/isergate/internal/exercise", "gateway", true},
		{"cluster", "internal/sitetest", true},
		{"iser/scsi", "iser/tcp", true},
		{"iser/scsi", "net", true},
		{"iser/scsi", "net/netip", false},
		{"iser/scsi", "cache", true},
		{"iser/iscsi", "iser/tcp", true},
		{"iser/iscsi", "iser", true},
		{"iser/iscsi", "iser/scsi", false},
		{"iser/tcp", "iser/iscsi", false},
		{"iser/tcp", "objectstore", true},
		{"iser/initiator", "objectstore/backoff", false},
		{"objectstore/backoff", "objectstore", true},
		{"iser", "gateway", true},
		{"iser", "iser/rdma", false},
		{"iser", "iser/iwarp", true},
		{"iser", "iser/tcp", true},
		{"iser/iscsi", "iser/portal", true},
		{"iser/tcp", "iser", true},
		{"iser/iwarp", "iser/rdma", false},
		{"iser/iwarp", "iser/iscsi", true},
		{"iser/portal", "iser/iwarp", false},
		{"iser/portal", "iser", false},
		{"iser/initiator", "iser/iwarp", false},
		{"gateway", "iser/portal", false},
		{"gateway", "iser/iwarp", true},
		{"gateway", "iser/initiator", true},
		{"cache", "cluster", true},
		{"cache/journal", "iser/scsi", true},
		{"cache/internal/gc", "cache", true},
		{"cache/internal/gc", "cache/internal/tier", false},
		{"cache/internal/work", "cache/internal/home", true},
		{"cache/internal/home", "cache/internal/destage", true},
		{"cache/internal/home", "cache/journal", true},
		{"cache/internal/tier", "cache/internal/destage", true},
		{"cache/internal/destage", "cache/internal/integrity", true},
		{"cache/internal/integrity", "cache/internal/gc", true},
		{"cache", "objectstore/volumelog", false},
		{"objectstore/volumelog", "cache", true},
		{"objectstore", "github.com/aws/smithy-go", false},
		{"cache", "github.com/aws/smithy-go", true},
		{"gateway", "github.com/aws/aws-sdk-go-v2/service/s3", true},
		{"cluster", "github.com/hashicorp/raft", false},
		{"cluster", "iser/scsi", true},
		{"cluster/replication", "cluster/meta", true},
		{"cluster/replication", "net", true},
		{"gateway", "github.com/hashicorp/raft", true},
		{"gateway", "cmd/isergate", true},
		{"gateway", "cache", false},
		{"gateway/internal/admin", "gateway", true},
		{"gateway/internal/admin/report", "gateway/internal/admin", true},
		{"gateway/internal/admin/volumes", "gateway/internal/admin/snapshots", true},
		{"gateway/internal/admin/snapshots", "gateway/internal/admin/volumes", false},
		{"gateway/internal/admin/hosts", "gateway/internal/member", true},
		{"gateway/internal/fleet", "gateway/internal/admin/base", true},
		{"gateway/internal/rules", "gateway/internal/fleet", true},
		{"gateway/internal/member", "gateway/internal/admin", true},
		{"gateway/internal/member", "gateway/internal/volume", false},
		{"gateway/internal/volume", "cluster/meta", true},
		{"gateway/internal/volume", "gateway/internal/member", true},
		{"gateway/internal/buckets", "gateway/internal/volume", true},
		{"gateway/internal/buckets", "gateway/internal/seam", true},
		{"cmd/isergate", testsite, true},
		{"cmd/isergate", "gateway", false},
		{"cmd/isergate", "cache", true},
		{"cmd/isergate", "testing", true},
		{"cmd/isergate", "iser/iscsi", true},
		{"cmd/isergate", "iser/initiator/bench", false},
		{"cmd/isergate", commandLine + "clitest", true},
		{commandLine + "volumecmd", commandLine + "hostcmd", true},
		{commandLine + "cmdshared", commandLine + "hostcmd", true},
		{commandLine + "commands", commandLine + "hostcmd", false},
		{commandLine + "volumecmd", commandLine + "cmdshared", false},
		{commandLine + "cli", commandLine + "cmdshared", true},
		{commandLine + "view", commandLine + "cli", true},
		{"cmd/isergate-bench", "cache", true},
		{"cmd/isergate-bench", "gateway", true},
		{"cmd/isergate-bench", "gateway/api", false},
		{"cmd/isergate-bench", "iser/initiator/bench", false},
		{"cmd/isergate-bench", "objectstore/s3test", false},
		{"cmd/isergate-bench", "iser/portal", true},
		{"cmd/isergate", "objectstore/faulty", true},
		{"objectstore/s3test", "testing", false},
	} {
		imported := c.imports
		if !strings.Contains(imported, ".") && !strings.HasPrefix(imported, "net") && imported != "testing" {
			imported = module + "/" + imported
		}
		got := violations([]pkg{{module + "/" + c.from, []string{"fmt", imported}}})
		if (len(got) == 1) != c.want {
			t.Errorf("%s imports %s: violations %q, want one: %v", c.from, c.imports, got, c.want)
		}
	}
	through := []pkg{
		{binary, []string{module + "/gateway"}},
		{module + "/gateway", []string{module + "/objectstore/s3test"}},
		{module + "/objectstore/s3test", nil},
	}
	if got := violations(through); len(got) != 1 {
		t.Errorf("test support reached through gateway: violations %q, want one", got)
	}
}
