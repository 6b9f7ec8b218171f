package e2e

import (
	"context"
	_ "embed"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

//go:embed testdata/verbs.sh
var verbsSteps string

//go:embed testdata/verbs_cluster.sh
var verbsClusterSteps string

// verbsGuest boots a guest that has rdma-core and a build of the gateway with verbs.
func verbsGuest(t testing.TB) *labtest.Guest { return verbsGuestWith(t, lab.Options{}) }

func verbsGuestWith(t testing.TB, o lab.Options) *labtest.Guest {
	g := rdmaCoreGuest(t, o)
	installVerbs(t, g, "isergate", "cmd/isergate", "build")
	return g
}

func rdmaCoreGuest(t testing.TB, o lab.Options) *labtest.Guest {
	o.MemoryMiB, o.Packages = 3072, []string{"ibverbs-providers"}
	return bootGuest(t, o)
}

func installVerbs(t testing.TB, g *labtest.Guest, name, pkg string, command ...string) {
	program := filepath.Join(t.TempDir(), name)
	build := exec.Command("go", append(command, "-tags=verbs,netgo,osusergo", linkerFlags()+" -s", "-o", program, repoRoot+"/"+pkg)...)
	build.Env = append(os.Environ(), "CGO_ENABLED=1")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v (.ci/install installs the headers)\n%s", build, err, out)
	}
	g.Upload(program, "/usr/bin/"+name)
	g.Run("chmod +x /usr/bin/" + name)
}

func runVerbs(t testing.TB, g *labtest.Guest, kind, script string) string {
	t.Helper()
	// The gateway runs emulated here, and many times slower while other tests occupy the machine.
	ctx, cancel := context.WithTimeout(t.Context(), 3*labtest.Limit)
	defer cancel()
	out, err := g.Guest.Run(ctx, "kind="+kind+"\n"+verbsSteps+script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script[strings.LastIndex(script, "\n")+1:], err, out)
	}
	return out
}

// TestLinuxVerbs runs the kernel's iSER initiator against the verbs provider, on soft-RoCE and
// soft-iWARP.
func TestLinuxVerbs(t *testing.T) {
	t.Parallel()
	kinds, steps := []string{"rxe"}, []string{"start", "sizes 128", "qualify", "logout", "stop"}
	if testtier.Lab.On() {
		kinds = append(kinds, "siw")
		steps = []string{
			"start", "suite", "sizes", "qualify", "no_invalidate", "ext4", "reset", "abort", "kill", "removal", "logout",
			"logins", "logins", // 100 each, to stay within the time limit of a script
			"chap", "bench", "ipv6",
			"second_device", "second_device", "second_device", // the outcome can depend on heap addresses
			"memlock", "software_portal", "stop",
		}
	}
	manual, err := os.ReadFile(repoRoot + "/docs/hosts/rdma.md")
	fio := regexp.MustCompile(`(?m)^fio (.*\\\n)*.*`).Find(manual)
	if fio == nil {
		t.Fatalf("no fio command in docs/hosts/rdma.md: %v", err)
	}
	recipe := "recipe() { " + string(fio) + " \"$@\"; }\n"
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			g := verbsGuest(t)
			if testtier.Lab.On() {
				installVerbs(t, g, "verbs.test", "iser/verbs", "test", "-c", "-vet=off")
			}
			for _, step := range steps {
				if !t.Run(step, func(t *testing.T) { t.Log(runVerbs(t, g, kind, recipe+"step_"+step)) }) {
					return
				}
			}
		})
	}
}

// TestLinuxVerbsCluster has three nodes of the verbs build serve a host that "host connect" has set
// up, on soft-RoCE and soft-iWARP. Soft-RoCE does not leave the guest, so the nodes run in it too. In
// real time, one emulated processor is too slow for their timeouts.
func TestLinuxVerbsCluster(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	for _, kind := range []string{"rxe", "siw"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			g := verbsGuestWith(t, lab.Options{CountedTime: true})
			for _, step := range []string{"nodes", "connect", "forwarded", "killed_owner", "frozen_owner"} {
				if !t.Run(step, func(t *testing.T) { t.Log(runVerbs(t, g, kind, verbsClusterSteps+"step_"+step)) }) {
					return
				}
			}
		})
	}
}

func TestVerbsInTheStaticBuild(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	r := execute(t, nil, binary, "serve", "--data-dir", dir, "--portal", ":0,provider=verbs")
	mentions(t, r.stderr, "amd64 deb or rpm", "make build-verbs")
	if _, err := os.Stat(dir); r.code == exitOK || err == nil {
		t.Errorf("exit code %d; data directory: %v", r.code, err)
	}
}
