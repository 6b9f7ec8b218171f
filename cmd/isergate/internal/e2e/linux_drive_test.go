package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

// mountDrive puts the data directory of a gateway that has not started on ext4 and a loop device. After
// die, the device fails every request.
func mountDrive(t *testing.T, g *gatewayProcess) (die func()) {
	run := func(program string, args ...string) string {
		t.Helper()
		out, err := exec.Command(program, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", program, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	image := filepath.Join(g.dir, "drive")
	run("truncate", "-s", "4G", image)
	run("mkfs.ext4", "-q", image)
	device := run("losetup", "--find", "--show", image)
	t.Cleanup(func() { run("losetup", "--detach", device) })
	run("mkdir", g.data())
	run("mount", "-o", "errors=remount-ro", device, g.data())
	t.Cleanup(func() {
		if g.cmd != nil {
			g.kill()
		}
		run("umount", g.data())
	})
	run("chmod", "700", g.data())
	return func() {
		run("truncate", "-s", "1", image) // less than a sector
		run("losetup", "--set-capacity", device)
	}
}

// PostgreSQL commits on a multipath LUN over iSER while the owner's drive dies under its running
// gateway. The host must see no I/O error, and lose no commit.
func TestLinuxPostgreSQLOutlivesADrive(t *testing.T) {
	testtier.Lab.Only(t)
	testtier.Lab.Need(t, "losetup", "mkfs.ext4")
	if os.Geteuid() != 0 {
		t.Skip("only root mounts file systems")
	}
	t.Parallel()
	p := &postgres{Guest: bootMultipathHost(t, "postgresql"), t: t}
	var die func()
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, advertiseToGuest, func(g *gatewayProcess) {
		if g.configure("iser: {no_crc: true}"); die == nil { // soft-iWARP misreads some CRCs
			die = mountDrive(t, g)
		}
	})
	owner, other := c.all[0], c.all[1]
	owner.run("volume", "create", "db", "--size", "1GiB", "--target", linuxTarget)
	c.inSync("db", 3)
	c.vote(c.all...)

	functions := fmt.Sprintf("map=%s clients=%d", mapOf(owner.show("db").NAA), pgbenchClients) + multipathFunctions + postgresFunctions
	p.Run("rnic\n" + strings.ReplaceAll(owner.run("target", "connect", linuxTarget, "--for", "multipath"), "\niscsiadm ", "\niscsiadm -I iser "))
	p.Run(functions + "until_true 120 ready $map 3; until_true 120 test -e $map" + createDatabase)
	p.pgbench = p.Start(functions + runPgbench)
	p.advance()
	var sessions []api.Session
	if owner.json(&sessions, "session", "list"); c.owner("db") != owner || !slices.ContainsFunc(sessions, func(s api.Session) bool { return s.Transport == "iser" }) {
		t.Fatalf("the first node must own the volume, and serve it over iSER: %+v", sessions)
	}

	p.phase("dead drive", func() {
		die()
		began := time.Now()
		p.advance()
		t.Logf("each client had 15 more commits after %v", time.Since(began).Round(100*time.Millisecond))
	})
	c.until("a problem names the disk", func() bool {
		return strings.Contains(other.try("problem", "list").stdout, "its disk is failing")
	})
	t.Log(other.try("problem", "list", "--details").stdout)

	all := p.crash() // it fails on any I/O error of the multipath device
	owner.kill()
	p.verify("the volume", c.owner("db"), linuxTarget, all, all.plus(1))
}
