package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/lab/labtest"
)

// linuxWithoutFlushes checks fsync on a disk that Linux attached at the default policy, and to
// which it therefore sends no flushes.
func linuxWithoutFlushes(t *testing.T, guest *labtest.Guest) {
	g := newGatewayOn(t, "", strings.Replace(smallCache, "unmet_after: 2s", "unmet_after: 200ms", 1), "--open")
	g.fixPortal()
	l := &linux{guest, t, g.start()}
	g.run("volume", "create", "v", "--size", "4MiB", "--target", linuxTarget, "--lun", "1")
	// Attach LUN 1 alone, as OpenStack and Kubernetes do. The first INQUIRY has the LUN in its CDB.
	scan := l.run("tcp", `
node tcp $portal $target node.session.scan=manual
iscsiadm -m node -p $portal -T $target --login
session=/sys/class/iscsi_session/$(sessions tcp $target)/device
echo "0 0 1" | tee $session/../scsi_host/host*/scan
ls -d $session/target*/*:1 || echo "- - -" | tee $session/../scsi_host/host*/scan
until_true 60 disk tcp $target 1`)
	if strings.Contains(scan, "- - -") {
		t.Error("LUN 1 was found only by a scan of all LUNs")
	}
	disk := strings.TrimSpace(l.run("tcp", "disk tcp $target 1"))
	sysfs := "/sys/block/" + filepath.Base(disk)
	const good, eio = "written", "Input/output error"
	write := func(when, flags, cache, want string) {
		t.Helper()
		out := l.run("tcp", "if dd if=/dev/urandom of="+disk+" bs=4k count=1 status=none "+flags+" 2>&1; then echo written; fi\n"+
			"cat "+sysfs+"/queue/write_cache")
		if !strings.Contains(out, want) || !strings.Contains(out, cache) {
			t.Errorf("%s: dd %s: got %q, want %q and %q", when, flags, out, want, cache)
		}
	}

	write("at first", "conv=fsync", "write through", good)
	g.run("volume", "wait", "v", "--level", "object")
	g.kill()
	if err := os.RemoveAll(filepath.Join(g.data(), "journal")); err != nil {
		t.Fatal(err)
	}
	g.start()
	write("after the journal was lost", "conv=fsync", "write through", eio)
	write("after the loss was reported", "conv=fsync", "write through", good)

	g.run("volume", "set", "v", "--flush", "object", "--on-unmet", "error")
	defer hideBucket(g)()
	write("flush=object without a bucket", "conv=fsync", "write through", eio)
	g.kill()
	g.start()
	write("after a restart", "conv=fsync", "write through", eio)
	l.run("tcp", "echo 1 >"+sysfs+"/device/rescan")
	write("after a rescan", "oflag=direct", "write back", good)
}

// hideBucket makes a gateway's directory bucket unreachable until restore is called.
func hideBucket(g *gatewayProcess) (restore func()) {
	dir := strings.TrimPrefix(g.bucket(), "file://")
	rename := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			g.t.Fatal(err)
		}
	}
	rename(dir, dir+".away")
	return func() { rename(dir+".away", dir) }
}
