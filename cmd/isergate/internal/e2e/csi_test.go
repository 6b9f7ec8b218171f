package e2e

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

const csiSource = repoRoot + "/cmd/isergate-csi"

// csiPrograms returns a directory with the driver, csi-sanity, and the tests that call them.
func csiPrograms(t *testing.T) string {
	dir := t.TempDir()
	must(t, "cp", pinnedTool(t, "csi-sanity"), dir+"/csi-sanity")
	buildCSI(t, dir)
	must(t, "env", "CGO_ENABLED=0", "go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-o", dir, csiSource+"/internal/calls")
	return dir
}

func buildCSI(t *testing.T, dir string) {
	must(t, "env", "CGO_ENABLED=0", "go", "build", "-ldflags=-s -w", "-o", dir, csiSource)
}

func (g *gatewayProcess) csiToken() string {
	return strings.TrimSpace(g.run("token", "create", "driver", "--role", "operator", "--prefix", "k8s-", "--quota", "4GiB", "--allow-pinning"))
}

// TestCSI runs csi-sanity's controller tests and our own, none of which needs a disk.
func TestCSI(t *testing.T) {
	t.Parallel()
	dir, site := csiPrograms(t), newDriverSite(t)
	runCSICalls(t, dir, site, []*gatewayProcess{site.start()}, "-test.run=^TestController")
}

// TestCSISnapshotsInCluster repeats the tests of group snapshots and changed blocks on three nodes
// with a deletion delay.
func TestCSISnapshotsInCluster(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	dir, site := csiPrograms(t), newDriverSite(t)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, site.prepare, func(g *gatewayProcess) {
		g.putFile("isergate.yaml", fileText(t, g.dir+"/isergate.yaml")+"deletion_delay: 7d\n")
	})
	runCSICalls(t, dir, site, c.all, "-test.run=^TestController(Group|ChangedBlocks)", "-delayed")
}

func runCSICalls(t *testing.T, dir string, site *driverSite, nodes []*gatewayProcess, flags ...string) {
	var sockets []string
	for _, g := range nodes {
		sockets = append(sockets, g.api())
	}
	t.Log(must(t, dir+"/calls.test", append(flags, "-test.v", "-programs", dir,
		"-api", site.urls(), "-ca", site.ca(), "-token", nodes[0].csiToken(), "-sockets", strings.Join(sockets, ","))...))
}

// csiHost is a guest with the driver's tests, and three gateways.
type csiHost struct {
	*labtest.Guest
	command string
}

func newCSIHost(t *testing.T) csiHost { return newCSIHostOf(t, (*driverSite).startForGuest) }

func newCSIHostOf(t *testing.T, start func(*driverSite) *nodes) csiHost {
	dir, site := csiPrograms(t), newDriverSite(t)
	guest := bootMultipathHost(t)
	token := start(site).all[0].csiToken()
	for _, file := range []string{dir + "/isergate-csi", dir + "/csi-sanity", dir + "/calls.test", site.ca(), chart + "/../talos.yaml"} {
		guest.Upload(file, "/run/"+filepath.Base(file))
	}
	guest.Run("cd /run; chmod +x isergate-csi csi-sanity calls.test")
	return csiHost{guest, fmt.Sprintf("/run/calls.test -test.v -disposable-host -programs /run -api %s -ca /run/ca.pem -token %s ",
		strings.ReplaceAll(site.urls(), "127.0.0.1", lab.Host), token)}
}

// TestLinuxCSI runs csi-sanity's node tests and our own. ISERGATE_CYCLES sets the number of cycles.
func TestLinuxCSI(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	host, cycles := newCSIHost(t), cmp.Or(os.Getenv("ISERGATE_CYCLES"), "200")
	for _, name := range []string{
		"Sanity", "Killed", "DetachedByForce", "ReusedLUN", "XFSAndLatePath", "Fabrics", "Fallback", "Timers", "Blacklists", "Trim", "Immutable", "Cycles",
	} {
		passed := t.Run(name, func(t *testing.T) {
			// Some take longer than labtest allows a script.
			out, err := host.Guest.Guest.Run(t.Context(), host.command+fmt.Sprintf("-test.run=^TestHost%s$ -test.timeout=40m -cycles %s", name, cycles))
			if t.Log(out); err != nil || !strings.Contains(out, "--- PASS") {
				t.Fatal("failed:", err)
			}
		})
		if !passed {
			return // the next part needs a host without disks
		}
	}
}
