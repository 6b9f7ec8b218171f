package e2e

import "testing"

// One server is a node and its own host. It is the guest, because this needs a kernel.
func TestSiteLabSharedServer(t *testing.T) {
	l := newSiteLab(t, "mon", "db1")
	l.run("db1", fillGuide("db1", "BUCKET=-\nS3_KEY=-\nS3_SECRET=-\n", l.values)+`
apt install ./isergate_*_amd64.deb open-iscsi multipath-tools
AWS_ACCESS_KEY_ID=$S3_KEY AWS_SECRET_ACCESS_KEY=$S3_SECRET isergate init --address 10.0.0.11 --bucket "$BUCKET" --journal 256MiB --read-cache 256MiB
systemctl enable --now isergate
isergate host add db1 $(grep ^InitiatorName= /etc/iscsi/initiatorname.iscsi)`)
	l.followPrinted("db1", l.run("db1", "isergate volume create db --size 64MiB --host db1"))

	// The data is only in the page cache, so the gateway must outlive the unmount.
	l.run("db1", "head -c 8M /dev/urandom | tee /srv/db/pattern >pattern")
	l.shutDown("db1")
	l.boot("db1")
	l.until("db1", "cmp /srv/db/pattern pattern")
	t.Log(l.run("db1", `
journalctl -b -1 -o cat _PID=1 | grep -Eo '^(Unmounted srv-db|Stopped open-iscsi|Stopping isergate.service)' | paste -sd, |
	grep -x 'Unmounted srv-db,Stopped open-iscsi,Stopping isergate.service'
if journalctl -o cat | grep -Ei 'ordering cycle|I/O error|recovering journal'; then false; fi
(($(systemctl show -P ActiveEnterTimestampMonotonic isergate) <= $(systemctl show -P InactiveExitTimestampMonotonic open-iscsi)))

pid=$(systemctl show -P MainPID isergate)
[ $(ps -o user= $pid) = isergate ]
[ $(</proc/$pid/oom_score_adj) = -900 ]
# These are the two flags of PR_SET_IO_FLUSHER.
for flags in $(cut -d' ' -f9 /proc/$pid/task/*/stat); do (((flags & 0x180000) == 0x180000)); done
if grep -E '^Cap(Eff|Prm|Amb):.*[1-9a-f]' /proc/$pid/status; then false; fi
cd /sys/fs/cgroup/isergate.service
grep -x 1000 cpu.weight
grep -x 'default 1000' io.weight
grep -x 2147483648 memory.low
grep -x 0 memory.swap.max`))

	// The unit lets the gateway use an RDMA adapter that appears after its start.
	l.run("db1", "modprobe -a crc32_generic rdma_ucm ib_uverbs rdma_rxe ib_iser; rdma link add rxe0 type rxe netdev eth0")
	l.until("db1", "isergate status | grep 'rxe0.*: up'")
	l.run("db1", `
target=iqn.2026-01.com.example:iser
isergate volume create v --size 16MiB --target $target
isergate acl add $target $(sed -n 's/^InitiatorName=//p' /etc/iscsi/initiatorname.iscsi)
isergate target connect $target --for linux-iser | sh -e
udevadm settle
disk=$(echo /dev/disk/by-path/*$target-lun-0)
dd if=pattern of=$disk bs=1M oflag=direct status=none
dd if=$disk bs=1M count=8 iflag=direct status=none | cmp - pattern`)
}

// The packaged service on one node, from its installation to its removal.
func TestSiteLabPackage(t *testing.T) {
	l := newSiteLab(t, "gw1")
	const library = `
target=iqn.2026-01.com.example:packaged config=/etc/isergate/isergate.yaml
pid() { systemctl show -P MainPID isergate; }
verify() { isergate status --wait 5min --check >/dev/null; isergate volume export v - 2>/dev/null | cmp - pattern; }
says() { { "${@:2}" 2>&1 || true; } | grep -F -- "$1"; }
await() { for _ in {1..600}; do if eval "$1" >/dev/null; then return; fi; sleep 0.5; done; false; }
`
	for _, step := range []struct{ name, script string }{
		{"serve without init", `
apt install ./isergate_*_amd64.deb
[ -z "$(dpkg-query -Wf '${Conffiles}' isergate)" ]
says '"isergate init"' isergate status
systemctl start isergate
[ $(ps -o user= $(pid)) = isergate ]
isergate status --wait 5min
apt purge isergate
rm -rf /var/lib/isergate /etc/isergate`},

		{"do not wait for a network mount, and restart until it is there", `
apt install ./isergate_*_amd64.deb
mkdir -p /srv/export /mnt/remote
echo '/srv/export /mnt/remote none bind,_netdev' >>/etc/fstab
systemctl daemon-reload
systemctl start /mnt/remote
isergate init --address 10.0.0.1 --bucket file:///mnt/remote/bucket
if systemctl show -P RequiresMountsFor isergate | grep /mnt/remote; then false; fi
umount /mnt/remote
if systemctl start isergate; then false; fi
mount /mnt/remote
await 'systemctl is-active isergate'
isergate volume create v --size 1MiB --ack object
[ -n "$(ls /srv/export/bucket)" ]
printf '[Unit]\nRequiresMountsFor=/mnt/remote\n' >/etc/systemd/system/isergate.service.d/override.conf
says 'ordering cycle' isergate doctor
apt purge isergate
rm -rf /var/lib/isergate /etc/isergate /etc/systemd/system/isergate.service.d`},

		{"serve from another disk", fillGuide("gw1", "BUCKET=-\nS3_KEY=-\nS3_SECRET=-\n", l.values) + `
apt install ./isergate_*_amd64.deb
AWS_ACCESS_KEY_ID=$S3_KEY AWS_SECRET_ACCESS_KEY=$S3_SECRET isergate init --address 10.0.0.1 --bucket "$BUCKET" --data-dir /mnt/ssd/isergate \
	--read-cache-dir '/home/read cache'
systemctl show -P RequiresMountsFor isergate | grep /mnt/ssd/isergate
systemctl enable --now isergate
head -c 4M /dev/urandom >pattern
isergate volume import pattern v
isergate volume create load --size 16MiB --target $target
isergate acl add $target iqn.2026-01.com.example:load
verify
isergate doctor
mv /etc/systemd/system/isergate.service.d/10-init.conf .
says 'does not let the service write' isergate doctor
mv 10-init.conf /etc/systemd/system/isergate.service.d/
systemctl daemon-reload`},

		{"name the user behind sudo", `
(echo 4321 >/proc/self/loginuid && exec isergate snapshot create v s)
isergate audit | grep 4321`},

		{"outlive the stop timeout after cluster init", `
[ $(systemctl show -P TimeoutStopUSec isergate) = 45s ]
before=$(pid)
isergate cluster init
sleep 50
[ $(systemctl show -P SubState isergate) = running ]
[ $(pid) = $before ]
verify`},

		{"reload under load", `
before=$(pid)
isergate bench iscsi://10.0.0.1/$target/0 --initiator iqn.2026-01.com.example:load --rw randwrite --depth 1 --time 20s --force &
session() { isergate session list --output json | grep started; }
await session
first=$(session)
echo 'destage: {rate: 7MiB/s}' >>$config
systemctl reload isergate
await "journalctl -u isergate | grep 'config_reloaded.*destage.rate'"
echo 'unknown: 1' >>$config
if systemctl reload isergate; then false; fi
sed -i '$d' $config
[ "$(session)" = "$first" ]
wait $!
[ $(pid) = $before ]`},

		{"restart after a crash", `
for signal in ABRT KILL; do
	before=$(pid)
	kill -$signal $before
	await '[ $(pid) != $before ] && systemctl is-active isergate'
	verify
done`},

		{"advise systemctl while stopped, and survive a run as root", `
says 'with sudo' runuser -u nobody isergate status
systemctl stop isergate
says 'systemctl start isergate' isergate status
says 'has an installed service' timeout 10 isergate serve --portal 127.0.0.1:0
timeout -s KILL 15 isergate serve --config $config || true
[ -z "$(find /mnt/ssd/isergate '/home/read cache' -user root)" ]
systemctl start isergate
verify`},

		{"restart on an upgrade, with the edited configuration", `
before=$(pid)
apt reinstall ./isergate_*_amd64.deb
grep 7MiB $config
[ $(pid) != $before ]
verify`},

		{"keep the data through a purge and a new installation", `
cp -a /etc/isergate saved
apt purge isergate
if pgrep -x isergate || [ -e /usr/bin/isergate ]; then false; fi
apt install ./isergate_*_amd64.deb
cp -aT saved /etc/isergate
systemctl start isergate
verify`},
	} {
		t.Log(step.name)
		l.run("gw1", library+step.script)
	}
}
