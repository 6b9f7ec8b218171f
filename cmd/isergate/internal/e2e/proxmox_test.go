package e2e

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

const proxmoxSource = repoRoot + "/deploy/proxmox"

func TestProxmoxPlugin(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "perl", "perlcritic") // .ci/install adds the plugin's modules together with the linter
	site := newDriverSite(t)
	token := site.start().pinningToken("pve-", "1GiB")
	must(t, "env", "-C", proxmoxSource, "perl", "-T", "-Ilib", "-It/lib", "t/plugin.t", site.urls(), site.ca(), token)
}

func TestProxmoxSessions(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "perl", "perlcritic")
	must(t, "env", "-C", proxmoxSource, "perl", "-T", "-Ilib", "t/restore.t")
}

func bootProxmoxHost(t *testing.T) *labtest.Guest {
	guest := bootMultipathHost(t, "perl", "libio-socket-ssl-perl", "libjson-perl", "libjson-xs-perl")
	guest.Run("rnic\n" + installDeployFile(t, "proxmox/multipath.conf", "/etc/multipath/conf.d") + "multipathd reconfigure")
	return guest
}

// The plugin's calls in a guest with multipathd. ISERGATE_CYCLES sets the number of cycles.
func TestLinuxProxmox(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest := bootProxmoxHost(t)
	site := newDriverSite(t)
	c := site.startForGuest()
	token := c.all[0].scopedToken("pve-", "1GiB")

	site.install(guest, proxmoxSource)
	part := func(t *testing.T, args ...any) {
		t.Helper()
		urls := strings.ReplaceAll(site.urls(), "127.0.0.1", lab.Host)
		guest.On(t).Follow(fmt.Sprintf("cd /run/driver; LC_ALL=C perl -T -Ilib -It/lib t/host.t %s /run/ca.pem %s ", urls, token) + fmt.Sprintln(args...))
	}
	run := func(name string, test func(*testing.T)) {
		if !t.Run(name, test) {
			t.FailNow() // the next part needs a host without disks
		}
	}

	run("cycles", func(t *testing.T) {
		part(t, "cycles", driverCycles(200), 1)
		part(t, "cycles", 3, 3)
	})
	run("recovery", func(t *testing.T) {
		part(t, "other-network")
		hosts := c.all[0].run("host", "list", "--output", "json")
		if !strings.Contains(hosts, `"tcp"`) || strings.Contains(hosts, "wrong_transport") {
			t.Errorf("want a host whose TCP paths are right:\n%s", hosts)
		}
		part(t, "recovery")
	})
	for _, name := range []string{
		"transports", "timers", "blacklists", "operations", "streams", "killed-activation", "abandoned-activation", "killed-changes",
	} {
		run(name, func(t *testing.T) { part(t, name) })
	}
	run("fallback", func(t *testing.T) {
		guest.On(t).Run("rdma link delete siw0; soft_rdma rxe")
		part(t, "fallback")
	})
	run("node down", func(t *testing.T) {
		c.all[0].kill()
		part(t, "node-down")
		c.all[0].start()
		c.until("all nodes are online", func() bool {
			var cluster api.Cluster
			c.all[1].get(&cluster, "/v1/cluster")
			return !slices.ContainsFunc(cluster.Nodes, func(n api.ClusterNode) bool { return !n.Alive })
		})
		c.inSync("pve-vm-103-disk-0", 3)
		part(t, "node-back")
		c.all[0].kill()
		part(t, "path-down")
	})
}

func (g *gatewayProcess) pinningToken(prefix, quota string) string {
	g.t.Helper()
	return strings.TrimSpace(g.run("token", "create", "driver", "--role", "operator", "--prefix", prefix, "--quota", quota, "--allow-pinning"))
}

func driverCycles(usual int) int {
	cycles, _ := strconv.Atoi(os.Getenv("ISERGATE_CYCLES"))
	return cmp.Or(cycles, usual)
}
