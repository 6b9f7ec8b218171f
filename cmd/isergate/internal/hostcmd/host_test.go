package hostcmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestHostCommands(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.Exits(clitest.ExitUsage, "volume create db --size 1MiB --host db1", `there is no host "db1"`)
	s.Exits(clitest.ExitFailed, "volume show db")
	s.OK("host add db1 InitiatorName="+clitest.Initiator, "--host db1")
	s.Exits(clitest.ExitFailed, "host connect db1", "no volume is attached")

	created := s.OK("volume create db --size 1MiB --host db1", "attached to db1", "isergate host connect db1 |", "mkfs.ext4", "/srv/db ext4 "+api.MountOptions)
	a := clitest.Decoded[api.Attachment](t, s.OK("volume attach db db1 -o json"))
	if !strings.Contains(created, "DISK="+api.MultipathDevice(a.NAA)) || strings.Contains(created, a.CHAP.Secret) {
		t.Errorf("the steps must have the device, and not the secret:\n%s", created)
	}
	s.OK("host connect db1", a.CHAP.Secret, a.Target, a.NAA)
	s.OK("host connect "+clitest.Initiator+" --for windows", "$CHAP_SECRET = '"+a.CHAP.Secret, "Connect-IscsiTarget")
	s.Exits(clitest.ExitUsage, "host connect db1 --for plan9", "unknown kind")
	for _, line := range []string{"volume attach db db1", "volume clone db copy --host db1"} {
		if out := s.OK(line, "host connect db1"); strings.Contains(out, "mkfs") {
			t.Errorf("%s advises formatting a disk that may have data:\n%s", line, out)
		}
	}
	for _, line := range []string{"volume list", "volume show db", "volume attachments --host db1", "target list"} {
		if out := s.OK(line, "db1"); strings.Contains(out, clitest.Initiator) {
			t.Errorf("%s shows the initiator:\n%s", line, out)
		}
	}
	s.OK("volume list --details", a.Target)
	s.OK("host list", "copy, db")

	s.FailsWith(clitest.ExitFailed, api.ReasonAlreadyExists, "host add db2 "+clitest.Initiator)
	s.OK("host add db2 --rename " + clitest.Initiator)
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeAttached, "host remove db2")
	s.Exits(clitest.ExitFailed, "volume delete db", "unmount it there", "volume detach db HOST")
	s.OK("volume detach db db2", "detached from db2")
	s.OK("volume detach copy db2")
	s.OK("host rm db2")
	s.FailsWith(clitest.ExitFailed, api.ReasonHostNotFound, "host remove db2")
}
