package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

func TestResizePrintsTheStepsOfItsHosts(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	s.ok("host add db1 " + hostInitiator)
	s.ok("volume create db --size 1MiB --host db1")
	naa := decoded[api.Volume](t, s.ok("volume show db -o json")).NAA
	s.ok("volume resize db +1M", "isergate host connect db1 | ssh", "resize2fs "+api.MultipathDevice(naa))
	s.ok("volume create own --size 1MiB --target " + shellTarget)
	s.ok("volume resize own +1M", "--rescan", "multipathd resize map 36024953")
	s.ok("volume create idle --size 1MiB")
	if out := s.ok("volume resize idle +1M"); strings.Contains(out, "host") {
		t.Errorf("a volume without hosts has steps:\n%s", out)
	}
	s.exits(exitOK, "volume resize idle +20", "has no unit", "+20G")
}

func TestRevertPrintsTheStepsOfItsHosts(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	s.ok("host add db1 " + hostInitiator)
	s.ok("volume create db --size 1MiB")
	s.ok("snapshot create db s")
	a := decoded[api.Attachment](t, s.ok("volume attach db db1 --exclusive -o json"))
	session, err := initiator.Dial(t.Context(), initiator.Options{
		Portal: a.Portals[0].Address, InitiatorName: hostInitiator, TargetName: a.Target, CHAP: &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	s.failsWith(exitFailed, api.ReasonSnapshotNotFound, "volume revert db@typo") // before anybody unmounts
	steps := []string{"volume detach db db1", "volume revert db@s", "volume attach db db1 --exclusive"}
	s.exits(exitFailed, "volume revert db@s", "\n  umount "+api.MultipathDevice(a.NAA),
		fmt.Sprintf("\n  isergate %s\n  isergate host connect db1 |", strings.Join(steps, "\n  isergate ")))
	for _, step := range steps {
		s.ok(step)
	}
}
