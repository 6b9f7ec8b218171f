package volumecmd

import (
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
	s.Exits(clitest.ExitFailed, "volume revert db@s", "\n  umount "+api.MultipathDevice(a.NAA), "\n  isergate volume revert db@s --released\n")
	s.OK("volume revert db@s --released", "\n  isergate host connect db1 | ssh root@db1 sh\n", "\n  mount "+api.MultipathDevice(a.NAA))
}

func TestStepsFollowTheKindOfHost(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("host add kvm1 " + clitest.Initiator + " --kind libvirt-multipath")
	s.OK("host add kvm2 " + clitest.Initiator + "2 --kind libvirt-multipath")
	s.OK("volume create web --size 1MiB --host kvm1", "--volume web | ssh root@kvm1 virsh attach-device web ", "\n  <disk type='block'")
	s.OK("snapshot create web s")
	s.OK("volume clone web@s mail --host kvm1", "virsh attach-device mail ")
	s.OK("host connect kvm1 --volume mail --device vdb", "<target dev='vdb'")
	s.OK("volume attach web kvm2", "its guest can migrate to kvm2")
	s.OK("volume resize web +1M", "Grow the device on kvm1", "Grow the device on kvm2")
	if out := s.OK("volume revert web@s", "connect kvm1 |", "connect kvm2 |"); strings.Count(out, "virsh start web --force-boot") != 1 {
		t.Errorf("the guest must boot once:\n%s", out)
	}
	s.OK("volume detach web kvm1", "virsh detach-disk", "host connect kvm1 | ssh")
	s.OK("host set kvm1 --kind qemu", "is qemu")
	s.OK("volume resize mail +1M", "block_resize DRIVE 2097152B")
	s.OK("host list", "qemu", "libvirt-multipath")
}
