package volumecmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

const Host = "iqn.2026-11.com.example:host"

func TestAttachCommands(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB")
	s.OK("volume attach v --exclusive "+Host, "CHAP secret", "(iser, tcp; iSER over iWARP)", "wwn-0x6")
	s.FailsWith(clitest.ExitFailed, api.ReasonVolumeAttached, "volume attach v "+Host+"2")
	s.OK("volume attachments --host "+Host, "exclusive")
	s.Exits(clitest.ExitUsage, "volume detach v", "--all")
	s.OK("volume detach v --all", "detached from "+Host)
	s.OK("volume detach v "+Host, "no such attachment")
}

func TestAttachWarnsOfASecondWriter(t *testing.T) {
	s := clitest.StartShell(t)
	for _, host := range []string{"db1", "db2", "backup"} {
		s.OK("host add " + host + " " + Host + host)
	}
	s.OK("volume create v --size 1MiB")
	s.OK("snapshot create v s")
	for _, args := range []string{"v backup --read-only", "v db1", "v db1", "v backup --read-only", "v@s db2"} {
		if _, stderr := s.Exits(clitest.ExitOK, "volume attach "+args); strings.Contains(stderr, "warning") {
			t.Errorf("volume attach %s: %s", args, stderr)
		}
	}
	s.Exits(clitest.ExitOK, "volume attach v db2", "warning: db1 can also write to volume v.", "CHAP secret")
	s.OK("volume create mapped --size 1MiB --target " + Host + "-own")
	s.Exits(clitest.ExitOK, "volume attach mapped db1", "warning: the hosts of "+Host+"-own can also write")
}

func TestAttachAtAChosenLUN(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB")
	s.OK("host add esx1 " + Host)
	s.OK("host show esx1", Host)
	s.OK("volume attach v esx1 --lun 7")
	s.OK("volume attach v " + Host + "2")
	s.OK("volume attachments --host "+Host+"2", "  7\n")
	s.FailsWith(clitest.ExitFailed, api.ReasonAlreadyMapped, "volume attach v esx1 --lun 8")
	s.Exits(clitest.ExitUsage, "volume attach v "+Host+"3 --lun 256", "outside 0 to 255")
	s.Exits(clitest.ExitOK, "volume attach v "+Host+"3 --lun 8", "is LUN 8 at "+Host+"3, but LUN 7 at esx1")
	s.OK("host list", "PATHS", "0 of 1")
	s.OK("host show esx1", "Path through", "missing")
	s.FailsWith(clitest.ExitFailed, api.ReasonHostNotFound, "host show esx9")
}
