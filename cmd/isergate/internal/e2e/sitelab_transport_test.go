package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// The host has the timers of "host connect". They must be short enough for a failover, and must not drop a busy path.
func TestSiteLabHostChangesPaths(t *testing.T) {
	runOnDatabaseSite(t, []labStep{
		{"owners fail over iSER", func(l *siteLab) { l.failOwners("iSER") }},
		{"the host moves to TCP, owners fail, and it moves back", func(l *siteLab) {
			l.moveUnderLoad("tcp")
			l.failOwners("TCP")
			l.moveUnderLoad("iser")
		}},
		{"a host of an earlier script gets the timers", (*siteLab).renewTimers},
		{"the host cannot use iSER", (*siteLab).refuseISER},
		{"full load through a bucket outage", (*siteLab).loadThroughOutage},
	})
}

// addSoftwareAdapter gives the host what the guide asks of its hardware.
func (l *siteLab) addSoftwareAdapter() { l.follow("hosts/rdma.md", "Software iWARP") }

// checkTransport requires that the host has one session and one record for each server, all on one transport.
func (l *siteLab) checkTransport(transport string) {
	l.t.Helper()
	l.run("db1", "transport="+transport+`
iscsiadm -m session
[ "$(iscsiadm -m session | cut -d: -f1 | uniq -c | xargs)" = "3 $transport" ]
[ "$(iscsiadm -m node -o show | sed -n 's/^iface.transport_name = //p' | uniq -c | xargs)" = "3 $transport" ]`)
}

var labServers = []string{"gw1", "gw2", "gw3"}

const longestHostPause = 6 * time.Second

// failOwners freezes and kills each node while it owns the database's volume, and logs the gaps between commits.
func (l *siteLab) failOwners(transport string) {
	for _, signal := range []string{"STOP", "KILL"} {
		var pauses []time.Duration
		for _, node := range labServers {
			l.run(node, "isergate volume move db "+node)
			l.until("db1", "path=$(realpath /dev/disk/by-path/ip-"+labMachines[node]+`:*-lun-0)
multipathd show topology | grep -A1 status=active | grep -w ${path#/dev/}`)
			pauses = append(pauses, l.pauseOf(func() { l.signal(node, signal) }))
			l.run(node, "rm -r /run/systemd/system/isergate.service.d; systemctl daemon-reload\n"+
				"systemctl kill -s CONT isergate || true; systemctl start isergate")
			l.until(node, "isergate status --wait 5min --check")
			l.awaitPaths(node, 3)
		}
		l.t.Logf("over %s, SIG%s of the owner paused the database for %v", transport, signal, pauses)
		if slices.Max(pauses) > longestHostPause {
			l.t.Errorf("want at most %v", longestHostPause)
		}
	}
	l.run("gw1", "isergate volume move db --undo")
}

// signal sends a signal to a node's gateway, and keeps systemd from restarting it.
func (l *siteLab) signal(node, signal string) {
	l.run(node, `printf '[Service]\nRestart=no\n' | install -D /dev/stdin /run/systemd/system/isergate.service.d/stay.conf
systemctl daemon-reload
systemctl kill -s `+signal+" isergate")
}

// pauseOf returns the longest time between the starts of two transactions, from before a fault until commits resume.
func (l *siteLab) pauseOf(fault func()) time.Duration {
	l.t.Helper()
	const query = `psql -h db1 -U postgres -Atc "%s"`
	since := strings.TrimSpace(l.run("mon", fmt.Sprintf(query, "SELECT now()")))
	l.undisturbed(fault)
	return time.Millisecond * time.Duration(l.count("mon", fmt.Sprintf(query,
		"SELECT (1000 * extract(epoch FROM max(gap)))::int FROM (SELECT at - lag(at) OVER (ORDER BY at) AS gap FROM commits WHERE at > '"+since+"') gaps")))
}

// pathFaults returns what the host has noticed of failed paths and connections since its boot.
func (l *siteLab) pathFaults() string {
	return l.run("db1", `dmesg | grep -E 'Failing path|ping timeout|conn error|I/O error|crc error|failed to map' || true`)
}

// underLoad runs f while fio writes to new disks and verifies them. Meanwhile no path may fail, and no command.
func (l *siteLab) underLoad(disks int, size string, f func()) {
	var create, remove, jobs string
	for i := range disks {
		create += fmt.Sprintf("isergate volume create load%d --size %s --host db1\n", i, size)
		remove += fmt.Sprintf("isergate volume detach load%d db1\n", i)
	}
	const connect = "isergate host connect db1 | ssh root@db1 sh"
	for line := range strings.Lines(l.run("gw1", create+connect)) {
		if name, device, _ := strings.Cut(strings.TrimSpace(line), " is /dev/"); strings.HasPrefix(name, "load") && device != "" {
			jobs += fmt.Sprintf(" --name=%s --filename=/dev/%s", name, device)
		}
	}
	before := l.pathFaults()
	l.undisturbed(func() {
		l.run("db1", `systemd-run --unit=load --remain-after-exit -p SuccessExitStatus=128 fio --output=/root/fio --group_reporting \
	--clocksource=clock_gettime --direct=1 --ioengine=libaio --iodepth=32 --rw=randwrite --bssplit=4k/20:64k/20:1m/60 --time_based --runtime=1d \
	--verify=crc32c --verify_backlog=64 --verify_fatal=1 --verify_state_save=0`+jobs)
		l.until("db1", "grep -v '^ *0 *0$' /sys/block/dm-*/inflight")
		f()
		l.t.Log(l.run("db1", `
[ $(systemctl show -P SubState load) = running ] || { cat fio; journalctl -u load; false; }
systemctl stop load
grep -E 'err=|READ:|WRITE:' fio
grep -q 'err= 0' fio && grep -q READ: fio`))
	})
	if faults := strings.TrimPrefix(l.pathFaults(), before); faults != "" {
		l.t.Errorf("the host has logged:\n%s", faults)
	}
	l.run("gw1", remove+connect)
	for i := range disks {
		l.run("gw1", fmt.Sprintf("isergate volume delete load%d --purge", i))
	}
}

func (l *siteLab) moveUnderLoad(transport string) {
	l.underLoad(1, "128MiB", func() {
		l.t.Log(l.run("gw1", "isergate host connect db1 --transport "+transport+" | ssh root@db1 sh"))
		l.checkTransport(transport)
	})
	l.checkTransport(transport) // also after a run that names none
}

// The path through gw1 gets Linux's timers, and that through gw2 an administrator's.
func (l *siteLab) renewTimers() {
	const timers = `grep . /sys/class/iscsi_connection/*/ping_tmo /sys/class/iscsi_session/*/recovery_tmo -h | sort -n | xargs`
	setTimeout := func(node string, seconds int) {
		l.run("db1", fmt.Sprintf(`node="iscsiadm -m node -p %s"
$node -o update -n 'node.conn[0].timeo.noop_out_timeout' -v %d; $node --logout; $node --login`, labMachines[node], seconds))
		l.awaitPaths("gw1", 3)
	}
	l.undisturbed(func() {
		setTimeout("gw1", 5)
		setTimeout("gw2", 20)
		mentions(l.t, l.run("gw1", "isergate host connect db1 | ssh root@db1 sh"), "10.0.0.1:3260 has a new session")
		if got, want := strings.TrimSpace(l.run("db1", timers)), "1 1 1 3 3 20"; got != want {
			l.t.Errorf("the timeouts are %s, want %s", got, want)
		}
		setTimeout("gw2", 3)
	})
}

func (l *siteLab) refuseISER() {
	const toISER = "isergate host connect db1 --transport iser | ssh root@db1 sh"
	l.undisturbed(func() {
		l.run("gw1", "isergate host connect db1 --transport tcp | ssh root@db1 sh")
		l.run("db1", "rdma link delete siw0")
		mentions(l.t, l.refused("gw1", toISER), "it has no RDMA device")
		l.checkTransport("tcp")
		l.until("gw1", "isergate host list | grep -i tcp && isergate problem list --details | grep -i 'db1.*tcp'")

		// The adapter is on another network.
		l.run("db1", "rdma link add siw0 type siw netdev lo")
		mentions(l.t, l.refused("gw1", toISER), "keeps working as before", "eth0, which has no RDMA device")
		l.checkTransport("tcp")

		l.run("db1", "rdma link delete siw0; rdma link add siw0 type siw netdev eth0")
		l.run("gw1", toISER)
	})
}

// The dirty budgets of five disks exceed the journal. Their writes then wait for longer than Linux's limit of 180 s.
func (l *siteLab) loadThroughOutage() {
	l.run("gw1", "isergate config set cache.journal=512MiB") // the emulated host would need 20 minutes to fill the default
	for _, node := range labServers {
		l.run(node, "systemctl restart isergate; isergate status --wait 5min --check")
		l.awaitPaths(node, 3)
	}
	l.underLoad(5, "256MiB", func() {
		end := time.After(10 * time.Minute)
		l.store.Kill()
		full := func() bool { // the journal can be full before any volume has used up its budget
			var volumes []api.Volume
			l.ask("gw1", &volumes, "volume", "list")
			var dirty int64
			for _, v := range volumes {
				if dirty += v.DirtyBytes; v.Name != "db" && v.ContractMet {
					return false
				}
			}
			return dirty > 384<<20
		}
		for limit := time.Now().Add(labLimit); !full(); time.Sleep(5 * time.Second) {
			if time.Now().After(limit) {
				l.t.Fatalf("the host's writes do not block:\n%s", l.run("gw1", "isergate volume list"))
			}
		}
		l.t.Log(l.run("gw1", "isergate volume list"))
		<-time.After(200 * time.Second)
		l.must(l.store.Restart(l.t.Context()))
		l.until("gw1", "if isergate volume list | grep 'NOT MET'; then false; fi")
		<-end
	})
}
