package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// Linux merges small buffers into requests that TCP can send and iSER cannot. None may reach the new path.
func TestLinuxMoveToISERWithQueuedRequests(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	g := newGateway(t)
	l := &linux{bootMultipathHost(t), t, g}
	g.fixPortal()
	advertiseToGuest(g)
	g.start().run("host", "add", "db1", linuxInitiator)
	g.run("volume", "create", "db", "--size", "16MiB", "--host", "db1")
	g.run("volume", "set", "db", "--max-iops", "100") // so that requests queue on the host
	for _, transport := range []string{"tcp", "iser"} {
		l.Run(fmt.Sprintf("cat >/run/%s <<'SCRIPT'\n%s\nSCRIPT", transport, g.run("host", "connect", "db1", "--transport", transport)))
	}
	t.Log(l.Run("disk=" + mapOf(g.show("db").NAA) + `
[ -e /bin/sh ] || ln -s bash /bin/sh
rnic
sh </run/tcp
fio --name=small --filename=$disk --clocksource=clock_gettime --direct=1 --ioengine=libaio --rw=randwrite:4 --rw_sequencer=sequential \
	--bs=512 --bsrange=512-1k --iodepth=512 --iodepth_batch_submit=16 --time_based --runtime=1d >/run/fio </dev/null 2>&1 &
until_true 120 eval "awk '{ exit \$6 < 100 }' /sys/block/dm-0/stat" # merges
sh </run/iser >/run/said 2>&1 &
until_true 200 eval '! kill -0 $! || dmesg | grep "failed to map"'
if dmesg | grep -m1 'failed to map'; then false; fi
wait $! || { cat /run/said; false; }
iscsiadm -m session | grep -c . | grep -x 1
iscsiadm -m session | grep ^iser
[ ! -e /etc/multipath/conf.d/zz-isergate-move.conf ]
pkill -INT -x fio
wait
grep 'err= 0' /run/fio`))
}
