package e2e

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A PostgreSQL server commits on the site's disk through every fault. Each subtest leaves the site whole.
// Apart from shutting it down, the tests of reboots and power cuts only read on the host.
func TestSiteLabHostKeepsItsDisks(t *testing.T) {
	runOnDatabaseSite(t, []labStep{
		{"the host boots during maintenance, and the nodes reboot in turn", (*siteLab).rollingReboot},
		{"everything loses power, and the host starts first", (*siteLab).powerCut},
		{"only the site loses power, and the bucket returns last", (*siteLab).sitePowerCut},
		{"a disk grows and is reverted beside the database", (*siteLab).growAndRevert},
		{"the host logs in where its volume is not served", (*siteLab).loginWithoutOwner},
		{"the script repairs a host", (*siteLab).repairHost},
	})
}

type labStep struct {
	name string
	run  func(*siteLab)
}

// runOnDatabaseSite sets up the guide's site, with PostgreSQL on a host that uses iSER. After each step, the site must
// be healthy, and the database must have all acknowledged commits.
func runOnDatabaseSite(t *testing.T, steps []labStep) {
	l := newSiteLab(t, "gw1", "gw2", "gw3", "mon", "db1")
	l.addSoftwareAdapter()
	for _, heading := range setUpSections {
		l.follow(guidePage, heading)
	}
	l.startDatabase()
	for _, c := range steps {
		ok := t.Run(c.name, func(t *testing.T) {
			l := l.on(t)
			c.run(l)
			l.run("gw1", "isergate status --wait 10min --check")
			l.awaitPaths("gw1", 3)
			l.checkTransport("iser")
			l.checkDatabase()
		})
		if !ok {
			return
		}
	}
	l.run("db1", "runuser -u postgres -- /usr/lib/postgresql/17/bin/pg_amcheck --install-missing --heapallindexed -d postgres")
}

// labClient runs on mon, which never loses power. It prints each row after its commit was acknowledged.
const labClient = `
export PGHOST=db1 PGUSER=postgres PGCONNECT_TIMEOUT=30
while sleep 1; do
	echo 'INSERT INTO commits DEFAULT VALUES RETURNING id \watch 0.2' |
		psql -Atq 'keepalives_idle=5 keepalives_interval=5 keepalives_count=100' >>/root/acknowledged 2>>/root/errors
done`

func (l *siteLab) startDatabase() {
	l.follow("hosts/attaching.md", "Reboots and power cuts")
	l.run("db1", `
pg_createcluster 17 main --datadir /srv/db/postgresql -o "listen_addresses=*" -- --data-checksums
echo 'host all all 10.0.0.12/32 trust' >>/etc/postgresql/17/main/pg_hba.conf
systemctl start postgresql@17-main
runuser -u postgres -- psql -c 'CREATE TABLE commits (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), at timestamptz DEFAULT clock_timestamp())'
sync`)
	l.write("mon", "/root/client", labClient)
	l.run("mon", "touch acknowledged errors; systemd-run bash /root/client")
	l.awaitCommits()
}

func (l *siteLab) count(machine, script string) int {
	l.t.Helper()
	n, err := strconv.Atoi(strings.TrimSpace(l.run(machine, script)))
	l.must(err)
	return n
}

const countCommits = "grep -c . acknowledged || true"

func (l *siteLab) awaitCommits() {
	l.t.Helper()
	l.until("mon", fmt.Sprintf("[ $(%s) -ge %d ]", countCommits, l.count("mon", countCommits)+10))
}

// checkDatabase requires that the database commits, has every acknowledged row, and saw no I/O error since the boot.
func (l *siteLab) checkDatabase() {
	l.t.Helper()
	l.awaitCommits()
	l.t.Log(l.run("mon", `
grep -E '^.{36}$' acknowledged | sort >wanted
psql -h db1 -U postgres -Atc 'SELECT id FROM commits' | sort >stored
lost=$(comm -23 wanted stored | wc -l)
echo "$(wc -l <wanted) commits were acknowledged, and $lost are lost"
[ -s wanted ] && [ $lost = 0 ]`))
	l.run("db1", `
dm=$(basename $(realpath `+l.values["DISK"]+`))
if dmesg | grep -Ei "(error|abort|read-only).*\b$dm\b|\b$dm\b.*(error|abort|read-only)"; then false; fi
if grep -E 'PANIC|Input/output error' /var/log/postgresql/*.log; then false; fi`)
}

// undisturbed requires that the database's client sees no error while f runs.
func (l *siteLab) undisturbed(f func()) {
	l.t.Helper()
	l.awaitCommits()
	l.run("mon", ": >errors")
	f()
	l.awaitCommits()
	if said := l.run("mon", "cat errors"); said != "" {
		l.t.Errorf("the client was disturbed:\n%s", said)
	}
}

func (l *siteLab) rollingReboot() {
	l.run("gw1", "isergate cluster maintain gw3 --for 1h")
	l.shutDown("gw3")
	l.shutDown("db1")
	l.boot("db1")
	l.undisturbed(func() {
		l.awaitPaths("gw1", 2)
		l.until("db1", "awk '{ exit $1 < 180 }' /proc/uptime") // open-iscsi's defaults would have given up
		l.run("db1", "systemctl is-active open-iscsi")         // or it would not log out at shutdown
		l.boot("gw3")
		l.run("gw1", "isergate cluster resume gw3")
		for _, node := range labServers {
			l.run(node, "isergate status --wait 10min --check\nisergate cluster maintain "+node+" --for 1h --wait 10min")
			l.shutDown(node)
			l.boot(node)
			l.until(node, "isergate cluster resume "+node)
		}
	})
}

func (l *siteLab) powerCut() {
	l.run("gw1", "isergate volume move db gw3") // the node that stays off
	l.awaitCommits()
	l.control("cut", "gw1", "gw2", "gw3", "db1")
	nodesStart := time.After(5 * time.Minute)
	l.boot("db1")
	<-nodesStart
	l.run("db1", "if mountpoint /srv/db || pgrep postgres; then false; fi; [ ! -e /run/nologin ]")

	l.boot("gw1")
	l.until("gw1", "systemctl is-system-running") // a node without quorum does not hold up its server's boot
	l.control("on", "gw2")
	l.until("gw1", "isergate volume show db | grep '^State  *Online'")
	serving := time.Now()
	l.awaitCommits()
	committing := time.Since(serving)
	mounted := l.count("db1", `
since=$(systemctl show -P ActiveEnterTimestampMonotonic srv-db.mount)
echo $(($(cut -d. -f1 /proc/uptime) - since / 1000000))`)
	l.t.Logf("after the site served, the disk was mounted in %v, and the database committed in %v",
		(time.Since(serving) - time.Duration(mounted)*time.Second).Round(time.Second), committing.Round(time.Second))
	l.awaitPaths("gw1", 2)
	l.checkDatabase()
	l.undisturbed(func() { l.boot("gw3") })
}

// The outage is longer than the 150 s for which multipath's shipped settings queue I/O.
func (l *siteLab) sitePowerCut() {
	l.undisturbed(func() {
		l.control("cut", "gw1", "gw2", "gw3")
		l.store.Kill()
		<-time.After(200 * time.Second)
		l.boot("gw3", "gw2", "gw1")
		l.until("db1", "grep -q LOGGED_IN /sys/class/iscsi_session/*/state")
		l.must(l.store.Restart(l.t.Context()))
	})
}

func (l *siteLab) growAndRevert() {
	l.undisturbed(func() {
		l.followPrinted("gw1", l.run("gw1", "isergate volume create files --size 64MiB --host db1 --encrypt"))
		l.followPrinted("gw1", l.run("gw1", "isergate volume resize files +64M"))
		l.run("db1", "head -c 80M /dev/zero >/srv/files/large; echo early >/srv/files/state; sync -f /srv/files")

		// A path whose node is down keeps the old size, and must still return.
		l.run("gw3", "systemctl stop isergate")
		l.followPrinted("gw1", l.run("gw1", "isergate volume resize files +128M"))
		l.run("gw3", "systemctl start isergate; isergate status --wait 10min --check")
		l.awaitPaths("gw1", 3)
		l.run("db1", "[ $(df -m --output=size /srv/files | tail -1) -gt 200 ]")

		const luns = "ls /sys/class/scsi_disk | cut -d: -f4 | sort -u"
		before := l.run("db1", luns)
		l.run("gw1", "isergate snapshot create files s")
		l.run("db1", "echo late >/srv/files/state")
		reverted := l.followPrinted("gw1", l.refused("gw1", "isergate volume revert files@s"))
		l.followPrinted("gw1", reverted)
		l.run("db1", "grep early /srv/files/state")

		// An operator forgets to unmount. The writes in the host's cache must not reach the reverted disk.
		undo := regexp.MustCompile(`before-revert-\S+`).FindString(l.run("gw1", "isergate snapshot list files"))
		l.run("db1", "echo cached >/srv/files/state")
		l.run("gw1", "isergate volume detach files db1; isergate volume revert files@"+undo+"; isergate volume attach files db1")
		l.run("db1", "iscsiadm -m node -p 10.0.0.2 --logout; iscsiadm -m node -p 10.0.0.2 --login; udevadm settle") // nor through a new path
		mentions(l.t, l.refused("gw1", "isergate host connect db1 | ssh root@db1 sh"), "is still in use")
		l.run("db1", "umount /srv/files")
		l.followPrinted("gw1", reverted)
		l.run("db1", "grep late /srv/files/state; umount /srv/files; e2fsck -fn $(findmnt --fstab -no SOURCE /srv/files)")
		if after := l.run("db1", luns); after != before {
			l.t.Errorf("the LUNs have changed from %q to %q", before, after)
		}
	})
}

// Linux gives a disk the size 0 if it cannot read the real one, and open-iscsi reads it again after each login.
// Here a node cannot reach the owner, while both keep their leases through the leader. Then it loses its quorum.
func (l *siteLab) loginWithoutOwner() {
	followers := strings.Fields(l.run("gw1", "isergate cluster list | awk '/ voter / { print $1 }'"))
	owner, node := followers[0], followers[1]
	l.undisturbed(func() {
		l.run(node, "isergate volume move db "+owner+"; isergate volume release db; ip route add blackhole "+labMachines[owner])
		l.run("db1", "portal="+labMachines[node]+`
iscsiadm -m node -p $portal --logout
systemctl restart $(cd /etc/systemd/system/multi-user.target.wants; echo isergate-login@*-$portal:*)`)
		l.until("db1", "grep -vx 0 /sys/class/iscsi_session/$(ls -v /sys/class/iscsi_session | tail -1)/device/target*/*:0/block/*/size")
		l.run(node, "ip route delete blackhole "+labMachines[owner])
		l.awaitPaths(node, 3)

		for _, gateway := range labServers {
			l.run(gateway, "systemctl kill -s STOP isergate")
		}
		l.until("db1", "! grep -q LOGGED_IN /sys/class/iscsi_session/*/state")
		l.run("gw1", "systemctl kill -s CONT isergate")
		<-time.After(90 * time.Second)
		l.run("gw2", "systemctl kill -s CONT isergate")
		l.run("gw3", "systemctl kill -s CONT isergate")
		l.awaitPaths(node, 3)
		l.run("db1", "if dmesg | grep ' 0 512-byte logical blocks'; then false; fi")
	})
}

// refused runs a script that must fail, and returns its output.
func (l *siteLab) refused(machine, script string) string {
	l.t.Helper()
	out, err := l.try(machine, script)
	if err == nil {
		l.t.Fatalf("on %s, this succeeded:\n%s\nIt printed:\n%s", machine, script, out)
	}
	return out
}

func (l *siteLab) repairHost() {
	const connect = "isergate host connect db1 | ssh root@db1 sh"
	const shape = "echo $(ls /sys/class/scsi_disk | wc -l) $(dmsetup ls --target multipath | wc -l)"
	l.undisturbed(func() {
		l.run("gw1", "isergate host connect db1 >old; isergate volume create new --size 16MiB --host db1\n"+connect)
		before := l.run("db1", shape)
		l.run("gw1", "ssh db1 sh <old") // it does not know the new disk
		if now := l.run("db1", shape); now != before {
			l.t.Errorf("an old script changed the numbers of paths and maps from %s to %s", before, now)
		}

		// A missing path is named, and maintenance spares the last one.
		l.run("db1", "iscsiadm -m node -p 10.0.0.2 --logout; iscsiadm -m node -p 10.0.0.3 --logout; systemctl disable --now multipathd.socket multipathd")
		l.until("gw2", "isergate problem list | grep 'db1.*gw[23]'")
		mentions(l.t, l.refused("gw2", "isergate cluster maintain gw1 --for 1h --wait 1s"), "db1")

		l.run("db1", `sed -i 's|/srv/db ext4 [^ ]*|/srv/db ext4 _netdev|' /etc/fstab`)
		mentions(l.t, l.run("gw1", "isergate volume detach new db1\n"+connect), "/srv/db stays unmounted")
		var paths, maps int
		_, _ = fmt.Sscan(before, &paths, &maps)
		if now, want := l.run("db1", "systemctl --quiet is-enabled multipathd\n"+shape), fmt.Sprintln(paths-3, maps-1); now != want {
			l.t.Errorf("the numbers of paths and maps are %s, want %s", now, want)
		}
	})
}
