package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// rdma-core starts iwpmd for iWARP adapters, for which siw stands in. Without an answer, each
// connection waits 10 s behind the others, and the kernel says that its request has timed out.
func TestLinuxPortMapper(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	guest := bootMultipathHost(t, "rdma-core")
	g := newGatewayOn(t, "", roomyCache, "--open")
	g.fixPortal()
	g.args = append(g.args, "--portal", freeAddress(t), "--portal", freeAddress(t))
	g.start().run("volume", "create", "one", "--size", "16MiB", "--target", linuxTarget, "--lun", "0")
	guest.Run("rnic; iwpmd; until_true 60 grep -i :0F5F /proc/net/udp")
	for _, portal := range g.status().Portals {
		guest.Run(fmt.Sprintf("node iser %s %s node.session.initial_login_retry_max=1", labtest.Portal(t, portal.Listen), linuxTarget))
	}
	const paths = `paths() { [ $(cat /sys/class/iscsi_session/*/state | grep -c LOGGED_IN) = $1 ]; }; SECONDS=0` + "\n"
	t.Log(guest.Run(paths + `iscsiadm -m node --login >/dev/null; paths 3; echo "three logins took $SECONDS s"`))
	g.kill()
	guest.Run(paths + "until_true 120 paths 0")
	g.start()
	t.Log(guest.Run(paths + `
until_true 300 paths 3
echo "three paths returned $SECONDS s after the restart"
pgrep -x iwpmd >/dev/null`))
	// While the gateway was down, nobody answered. A further login shows that it does again.
	guest.Run(paths + `
iscsiadm -m node --logout >/dev/null
dmesg -c >/dev/null
iscsiadm -m node --login >/dev/null
paths 3
if dmesg | grep -i 'iwpm.*timeout'; then false; fi`)
}
