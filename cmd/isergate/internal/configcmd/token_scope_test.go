package configcmd

import (
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestRestrictedTokenCommands(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("token create k8s --role operator --prefix k8s- --quota 2TiB --max-volumes 10 --max-hosts 3 --expires 90d", "isergate_")
	s.OK("token create plain")
	s.Exits(clitest.ExitOK, "token create forgot --prefix k8s-", "--role operator")
	s.OK("token list", "k8s-", "TiB, 10 volumes, 3 hosts", "never", "@socket")
	for _, flags := range []string{"--prefix=", "--prefix k --quota 0", "--prefix k --quota 20", "--quota 1GiB", "--max-hosts 1", "--prefix k --max-volumes 0", "--prefix k --max-hosts -1", "--expires 0", "--prefix k --role admin"} {
		s.Exits(clitest.ExitUsage, "token create t "+flags)
	}
}

func TestLimitsAtCreation(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB --max-iops 500 --burst 2s")
	s.OK("volume show v", "500 IOPS, burst 2s")
	s.OK("volume clone v w --max-iops 70")
	s.OK("volume show w", "70 IOPS, burst 1s")
	s.Exits(clitest.ExitUsage, "volume create x --size 1MiB --burst 2s", "needs a limit")
	s.Exits(clitest.ExitUsage, "volume create x --size 1MiB --max-iops -1", "invalid IOPS")
}
