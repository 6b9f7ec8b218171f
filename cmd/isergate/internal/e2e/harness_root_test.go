package e2e

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// enterRoot lays a tmpfs over this machine's file system, and runs a script in the result. The
// namespaces end with the script, and so do its processes and changes.
const enterRoot = `
dir=$1 repo=$2 program=$3 script=$4; shift 4
mount -t tmpfs none "$dir"; cd "$dir"; mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root || exit 77
mount --rbind /dev root/dev; mount -t proc proc root/proc
for empty in run tmp mnt home etc/systemd/system; do mkdir -p root/$empty; mount -t tmpfs -o mode=755 none root/$empty; done
chmod 1777 root/tmp
rm -rf root/etc/isergate root/var/lib/isergate root/usr/{,local/}bin/isergate root/usr/lib/systemd/system/isergate.service
: >root/etc/fstab; sed -i /^isergate:/d root/etc/{passwd,group}
cp -r "$repo/deploy" "$@" root/tmp/; cp "$program" root/tmp/isergate
exec chroot root env -i -C /tmp PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/nonexistent ISERGATE_TEST_TMPFS_AS_DISK=1 bash -Eeuc "$script"`

// rootLibrary starts each script of inThrowAwayRoot.
const rootLibrary = `
trap 'echo "failed: $BASH_COMMAND"; tail -n 20 /tmp/said /tmp/log' ERR
config=/etc/isergate/isergate.yaml
# says STATUS TEXT COMMAND...: the command exits with the status, and prints the text.
says() {
	local status=0
	"${@:3}" >/tmp/said 2>&1 || status=$?
	[ $status = $1 ] && grep -qF -- "$2" /tmp/said || { echo "${*:3}: exit $status, want $1 and: $2"; cat /tmp/said; exit 1; }
}
# omits TEXT: the last command of says has not printed the text.
omits() { ! grep -F -- "$1" /tmp/said || { echo "unwanted: $1"; exit 1; }; }
as() { setpriv --reuid $1 --regid $(id -g $1) --init-groups "${@:2}"; }
# up USER COMMAND... starts a gateway, and waits for it with the flags in $api.
up() { setpriv --reuid $1 --regid $(id -g $1) --init-groups "${@:2}" >/tmp/log 2>&1 & pid=$!; isergate status --wait 2min ${api-} >/tmp/said 2>&1; }
down() { kill -${1:-TERM} $pid; wait $pid || [ $# = 1 ]; }
start_service() { up isergate env -C /var/lib/isergate isergate serve --config $config; }
small='--journal 256MiB --read-cache 64MiB'
`

// installByHand does what the package does, without a package manager.
const installByHand = `
mv isergate /usr/bin/
install -D -m 644 deploy/systemd/isergate.service -t /usr/lib/systemd/system
install -D -m 644 deploy/isergate.yaml $config
echo isergate:x:7001:7002::/var/lib/isergate:/bin/false >>/etc/passwd
echo isergate:x:7002: >>/etc/group
install -d -m 700 -o isergate -g isergate /var/lib/isergate
`

// isolateNetwork gives the test's goroutine, and the programs that it starts, a loopback of their own.
func isolateNetwork(t *testing.T) {
	runtime.LockOSThread() // never unlocked, so the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	request, _ := unix.NewIfreq("lo") // it fails only for a long name
	request.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, request); err != nil {
		t.Fatal(err)
	}
}

// inThrowAwayRoot runs a script as root of a copy of this machine that has no isergate and no running
// systemd. Its working directory is /tmp, which holds the program, the deploy directory and the files.
func inThrowAwayRoot(t *testing.T, script string, files ...string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	need(t, "unshare", "mount", "chroot", "setpriv")
	if r := execute(t, nil, "unshare", "-mnpf", "true"); r.code != 0 {
		t.Skip("cannot create namespaces:", r.stderr)
	}
	isolateNetwork(t)
	repo := strings.TrimSpace(must(t, "realpath", repoRoot))
	args := []string{"-mp", "--kill-child", "bash", "-ec", enterRoot, "bash", t.TempDir(), repo, binary, rootLibrary + script}
	switch r := execute(t, nil, "unshare", append(args, files...)...); r.code {
	case 0:
	case 77:
		t.Skip("cannot mount an overlay:", r.stderr)
	default:
		t.Fatalf("exit %d\n%s%s", r.code, r.stdout, r.stderr)
	}
}

// Tests move their threads to other network namespaces. That must never happen to the main thread,
// because /proc/self describes it. Locking it here reserves it for the main goroutine.
func init() { runtime.LockOSThread() }
