package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// narrowLink stands in for a RoCE link with unequal MTUs. It relays to a portal, and returns its own
// address. iSCSI over TCP and iSER logins pass, but an iSER connection goes silent within a large read.
func narrowLink(t testing.TB, portal string) string {
	const passes = 128 << 10
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	relay := func(host net.Conn) {
		defer host.Close()
		node, err := net.Dial("tcp", portal)
		if err != nil {
			return
		}
		defer node.Close()
		requests := bufio.NewReader(host)
		start, _ := requests.Peek(3)
		var replies io.Reader = node
		if string(start) == "MPA" {
			replies = io.LimitReader(node, passes)
		}
		go io.Copy(host, replies)
		io.Copy(node, requests)
	}
	go func() {
		for {
			host, err := l.Accept()
			if err != nil {
				return
			}
			go relay(host)
		}
	}()
	return l.Addr().String()
}

func (s *driverSite) startBehindNarrowLinks() *nodes {
	return startNodes(s.t, "file://"+s.t.TempDir(), 3, nil, s.prepare, func(g *gatewayProcess) {
		at := slices.Index(g.args, "--portal") + 1
		g.args[at] += ",advertise=" + labtest.Portal(s.t, narrowLink(s.t, g.args[at]))
	})
}

// A new host whose large read over iSER hangs gets its first disk over TCP.
func TestLinuxProxmoxTrial(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest, site := bootProxmoxHost(t), newDriverSite(t)
	token := site.startBehindNarrowLinks().all[0].scopedToken("pve-", "1GiB")
	site.install(guest, proxmoxSource)
	guest.Follow(fmt.Sprintf("cd /run/driver; LC_ALL=C perl -T -Ilib -It/lib t/host.t %s /run/ca.pem %s narrow-link",
		strings.ReplaceAll(site.urls(), "127.0.0.1", lab.Host), token))
}

func TestLinuxCSITrial(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	host := newCSIHostOf(t, (*driverSite).startBehindNarrowLinks)
	out := host.Run(host.command + "-test.run=^TestHostNarrowLink$")
	if !strings.Contains(out, "--- PASS") {
		t.Error(out)
	}
}
