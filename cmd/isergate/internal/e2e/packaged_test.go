package e2e

import (
	"regexp"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// standInSystemd logs the calls of systemctl, which reports the state that "state" has set.
const standInSystemd = `
mkdir -p /run/systemd/system
printf '#!/bin/sh\necho "$*" >>/tmp/calls\ncat /tmp/state\n' >/usr/local/bin/systemctl
chmod 755 /usr/local/bin/systemctl; install -m 666 /dev/null /tmp/calls
state() { printf 'LoadState=loaded\nActiveState=%s\nSubState=%s\n' "$@" >/tmp/state; }
state inactive dead
`

func TestAdviceForTheInstalledService(t *testing.T) {
	t.Parallel()
	inThrowAwayRoot(t, installByHand+standInSystemd+`
says 1 'run "isergate init"' isergate status
mv /etc/isergate /etc/aside
says 1 'run "sudo isergate init"' as nobody isergate volume list
says 0 Wrote isergate init $small --bucket /var/lib/isergate/bucket
for command in status 'volume create v --size 1MiB' 'status --api unix:/var/lib/isergate/api.sock' 'doctor --exercise'; do
	says 1 'stopped: start it with "systemctl start isergate"' isergate $command
	omits 'isergate serve'
done
says 0 'systemctl start isergate' isergate doctor
says 1 '"isergate serve"' isergate status --api unix:/tmp/other.sock
says 1 "add --config $config" isergate cluster leave
state failed failed
says 1 'journalctl' isergate status
says 1 'with sudo' as nobody isergate status
says 2 'with sudo' as nobody isergate doctor
says 2 'with sudo' as nobody isergate config check $config
says 2 'with sudo' as nobody isergate serve --config $config

start_service; state active running
isergate volume create real --size 1MiB
echo 'cache: {journal: 256MiB, read_cache: 64MiB}' >small.yaml
local_gateway() { api='--api unix:isergate-data/api.sock' up root isergate serve --portal 127.0.0.1:0 "$@"; }
local_gateway --config small.yaml
says 0 'using the gateway in ./isergate-data' isergate volume list; omits real
down
# A directory without volumes hides nothing.
says 0 real isergate volume list
says 0 'using the installed service' isergate volume create second --size 1MiB
# A command that may be meant for its volumes does not reach the service.
local_gateway --config small.yaml
isergate volume create real --size 1MiB
down KILL
says 1 '--api unix:/var/lib/isergate/api.sock' isergate volume delete real
says 0 second isergate volume list; grep -q '^real' said
says 0 'the unit and its user isergate' isergate doctor

mkdir -p elsewhere; cd elsewhere; : >isergate-data # so that the gateway ends at once
says 1 'this machine has an installed service' isergate serve
`)
}

func TestInitGivesTheServiceItsDirectories(t *testing.T) {
	t.Parallel()
	inThrowAwayRoot(t, installByHand+standInSystemd+`
dropin=/etc/systemd/system/isergate.service.d/10-init.conf
mkdir /mnt/ssd /mnt/absent /mnt/ssd2; mount -t tmpfs -o mode=755 none /mnt/ssd
echo '/dev/absent /mnt/absent ext4' >/etc/fstab
umask 077

# A failure leaves nothing, least of all below a mount point.
says 1 'not mounted' isergate init $small --bucket /mnt/ssd/b --data-dir /mnt/absent/a/b
says 1 'control characters' isergate init $small --bucket /mnt/ssd/b --data-dir $'/mnt/ssd/a\tb'
[ -z "$(find /mnt/ssd /mnt/absent /etc/systemd/system -mindepth 1)" ]

journal='/mnt/ssd/a b/100% "fast"'
install -d -m 755 /mnt/ssd/empty; isergate key generate >/etc/isergate/master.key
says 0 "wrote $dropin" isergate init $small --data-dir /mnt/ssd/isergate --journal-dir "$journal" --read-cache-dir /home/cache --bucket /mnt/ssd/empty
omits 'cannot start'
[ "$(stat -c %U:%G /mnt/ssd/{isergate,empty} "$journal" /home/cache /etc/isergate/master.key | uniq)" = isergate:isergate ]
grep -qx daemon-reload calls
for line in RequiresMountsFor=/mnt/ssd/isergate ReadWritePaths=-/mnt/ssd/{isergate,empty} BindPaths=-/home/cache; do as nobody grep -qx $line $dropin; done
start_service
isergate cluster init >said 2>&1; isergate status --wait 2min >said
isergate cluster token --keys >token 2>said
says 0 'the unit and its user isergate' isergate doctor

# A further node, which has no need of the first one's directories.
mv /etc/isergate /etc/first; cp -a /etc/first /etc/isergate; rm /etc/isergate/isergate.yaml* /etc/isergate/api.{key,crt}
says 0 "wrote $dropin" isergate init --join "$(<token)" --name second --address 127.0.0.2 --data-dir /mnt/ssd2/isergate --journal-dir /mnt/ssd2/j --read-cache-dir /mnt/ssd2/c
[ $(stat -c %U /mnt/ssd2/isergate) = isergate ]
grep -qx ReadWritePaths=-/mnt/ssd2/isergate $dropin; grep -qx ReadWritePaths=-/mnt/ssd/empty $dropin
says 0 Written cat $dropin; omits /mnt/ssd/isergate
down

rm $dropin
says 1 'does not let the service write to /mnt/ssd2/isergate' isergate doctor
printf '[Service]\nReadWritePaths=/mnt\n' >${dropin%/*}/override.conf
says 0 'the unit and its user isergate' isergate doctor
rmdir /mnt/ssd2/isergate
says 1 'install -d -m 700 -o isergate -g isergate /mnt/ssd2/isergate' isergate doctor

# A directory with content may be somebody else's.
rm -r /etc/isergate; install -d -m 755 /mnt/ssd/used /mnt/ssd/used/photos
says 0 'chown -R isergate:isergate /mnt/ssd/used' isergate init $small --data-dir /mnt/ssd/used --bucket /mnt/ssd/new
[ $(stat -c %U /mnt/ssd/used) = root ]
`)
}

func TestRootLeavesTheServiceUsable(t *testing.T) {
	t.Parallel()
	inThrowAwayRoot(t, installByHand+`
says 0 Wrote isergate init $small --journal-dir /mnt/journal --bucket /mnt/bucket --portal-port 860
no_files_of_root() { [ -z "$(find /var/lib/isergate /mnt/journal /mnt/bucket ! -user isergate -o ! -group isergate | tee /tmp/said)" ]; }

# Root keeps its rights: to a low port, and to a key that only it can read.
chown root /etc/isergate/master.key
up root isergate serve --config $config
isergate cluster init >said 2>&1; isergate status --wait 2min >said
head -c 1M /dev/urandom >image
isergate volume import image v --encrypt >said 2>&1; isergate volume wait v --level object >said 2>&1
down KILL
no_files_of_root
sed -i s/:860/:3260/ $config

advice='chown isergate:isergate /etc/isergate/master.key'
says 1 "$advice" isergate doctor
as isergate isergate serve --config $config >said 2>&1 || true; grep -qF "$advice" said
$advice

says 0 Saved isergate cluster recover --config $config --save remains
rmdir /mnt/bucket/tmp 2>/dev/null || true
says 0 v isergate bucket inspect file:///mnt/bucket
install -d -o isergate -g isergate /mnt/copy
says 0 Copied isergate bucket copy file:///mnt/bucket file:///mnt/copy
[ -z "$(find /mnt/copy -user root)" ]
no_files_of_root

# What earlier releases left after a run as root.
chown root /var/lib/isergate/catalog
advice='chown -R isergate:isergate /var/lib/isergate'
says 1 "$advice" isergate doctor
says 1 "$advice" as isergate isergate serve --config $config
says 1 'run the gateway as that user' as nobody isergate serve --data-dir /var/lib/isergate
omits chown
$advice

# Files of root that the gateway does not need keep nothing from starting.
install -m 600 /dev/null /var/lib/isergate/backup
start_service
isergate volume export v exported >said 2>&1; cmp image exported
down

# Root without the capabilities, as in a restricted container, runs as before.
install -d -m 777 -o nobody volume; echo 'cache: {journal: 256MiB, read_cache: 64MiB}' >small.yaml
api='--api unix:volume/api.sock' up root setpriv --bounding-set -setuid isergate serve --config small.yaml --data-dir volume
down
grep -q 'will belong to root' log
`)
}

// The steps of the manual install the program where the unit looks for it.
func TestTarballStepsMatchTheUnit(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "systemd-sysusers")
	steps := regexp.MustCompile("(?s)## Tarball or source.*?```sh\n(.*?)```").FindStringSubmatch(fileText(t, repoRoot+"/docs/start/installation.md"))
	if steps == nil {
		t.Fatal("the manual has no steps for the tarball")
	}
	inThrowAwayRoot(t, standInSystemd+`
sudo() { if [ "$*" = 'isergate init' ]; then "$@" $small --bucket /var/lib/isergate/bucket; else "$@"; fi; }
`+steps[1]+`
says 0 'the unit and its user isergate' isergate doctor
up isergate $(sed -n s/^ExecStart=//p /etc/systemd/system/isergate.service)
down
mv /usr/bin/isergate /usr/local/bin/
says 1 'the unit runs /usr/bin/isergate, which does not exist' /usr/local/bin/isergate doctor
`)
}
