package volumecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

func TestResizePrintsTheStepsOfItsHosts(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("host add db1 " + clitest.Initiator)
	s.OK("volume create db --size 1MiB --host db1")
	naa := clitest.Decoded[api.Volume](t, s.OK("volume show db -o json")).NAA
	s.OK("volume resize db +1M", "isergate host connect db1 | ssh", "resize2fs "+api.MultipathDevice(naa))
	s.OK("volume create own --size 1MiB --target " + clitest.Target)
	s.OK("volume resize own +1M", "--rescan", "multipathd resize map 36024953")
	s.OK("volume create idle --size 1MiB")
	if out := s.OK("volume resize idle +1M"); strings.Contains(out, "host") {
		t.Errorf("a volume without hosts has steps:\n%s", out)
	}
	s.Exits(clitest.ExitOK, "volume resize idle +20", "has no unit", "+20G")
}

func TestRevertPrintsTheStepsOfItsHosts(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("host add db1 " + clitest.Initiator)
	s.OK("volume create db --size 1MiB")
	s.OK("snapshot create db s")
	a := clitest.Decoded[api.Attachment](t, s.OK("volume attach db db1 --exclusive -o json"))
	session, err := initiator.Dial(t.Context(), initiator.Options{
		Portal: a.Portals[0].Address, InitiatorName: clitest.Initiator, TargetName: a.Target, CHAP: &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	s.FailsWith(clitest.ExitFailed, api.ReasonSnapshotNotFound, "volume revert db@typo") // before anybody unmounts
	steps := []string{"volume detach db db1", "volume revert db@s", "volume attach db db1 --exclusive"}
	s.Exits(clitest.ExitFailed, "volume revert db@s", "\n  umount "+api.MultipathDevice(a.NAA),
		fmt.Sprintf("\n  isergate %s\n  isergate host connect db1 |", strings.Join(steps, "\n  isergate ")))
	for _, step := range steps {
		s.OK(step)
	}
}
