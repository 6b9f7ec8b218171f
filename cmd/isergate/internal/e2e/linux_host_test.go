package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// A host runs what "volume create --host" and "volume revert" print, and nothing else.
func TestLinuxHostFollowsThePrintedSteps(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	l, c := startMultipathHost(t)
	g := l.gateway
	connect := func() {
		t.Helper()
		if out := l.Run("bash --posix 2>&1 <<'SCRIPT'\n" + g.run("host", "connect", "db1") + "SCRIPT"); !strings.Contains(out, "db is /dev/") || strings.Contains(out, "no path") {
			t.Errorf("the script says:\n%s", out)
		}
	}
	g.run("host", "add", "db1", linuxInitiator)
	_, steps, _ := strings.Cut(g.run("volume", "create", "db", "--size", "64MiB", "--host", "db1", "--protect"), "run on db1:\n")
	c.inSync("db", 3)
	connect()
	l.Run(multipathFunctions + steps + `
until_true 120 ready $DISK 3
[ "$(sort -u /sys/class/scsi_disk/*/max_retries)" = -1 ]
[ "$(iscsiadm -m node -o show | grep -c 'node.startup = automatic')" = 3 ]
echo early >/srv/db/file
sync`)
	g.run("snapshot", "create", "db", "s")
	l.Run("echo late >/srv/db/file")

	revert := func(to string) string {
		t.Helper()
		logout := regexp.MustCompile(`"(iscsiadm [^"]*)"`).FindStringSubmatch(g.try("volume", "revert", to).stderr)
		if logout == nil {
			t.Fatal("a mounted disk was not refused")
		}
		l.Run("umount /srv/db\n" + logout[1])
		out := g.run("volume", "revert", to)
		connect()
		return out
	}
	undo := regexp.MustCompile(`volume revert (\S+)`).FindStringSubmatch(revert("db@s"))[1]
	l.Run("mount /srv/db; grep early /srv/db/file")
	revert(undo)
	l.Run("mount /srv/db; grep late /srv/db/file")

	// The script adds a second disk while the first is mounted.
	g.run("volume", "create", "log", "--size", "16MiB", "--host", "db1")
	connect()
	l.Run(multipathFunctions + "until_true 120 ready " + mapOf(g.show("log").NAA) + " 3; grep late /srv/db/file")
}
