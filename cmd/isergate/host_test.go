package main

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

const hostInitiator = "iqn.1993-08.org.debian:01:4f2a"

func TestHostCommands(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	s.exits(exitUsage, "volume create db --size 1MiB --host db1", `there is no host "db1"`)
	s.exits(exitFailed, "volume show db")
	s.ok("host add db1 InitiatorName="+hostInitiator, "--host db1")
	s.exits(exitFailed, "host connect db1", "no volume is attached")

	created := s.ok("volume create db --size 1MiB --host db1", "attached to db1", "isergate host connect db1 |", "mkfs.ext4", "/srv/db ext4 "+api.MountOptions)
	a := decoded[api.Attachment](t, s.ok("volume attach db db1 -o json"))
	if !strings.Contains(created, "DISK="+api.MultipathDevice(a.NAA)) || strings.Contains(created, a.CHAP.Secret) {
		t.Errorf("the steps must have the device, and not the secret:\n%s", created)
	}
	s.ok("host connect db1", a.CHAP.Secret, a.Target, a.NAA)
	s.ok("host connect "+hostInitiator+" --for windows", "$CHAP_SECRET = '"+a.CHAP.Secret, "Connect-IscsiTarget")
	s.exits(exitUsage, "host connect db1 --for plan9", "unknown kind")
	for _, line := range []string{"volume attach db db1", "volume clone db copy --host db1"} {
		if out := s.ok(line, "host connect db1"); strings.Contains(out, "mkfs") {
			t.Errorf("%s advises formatting a disk that may have data:\n%s", line, out)
		}
	}
	for _, line := range []string{"volume list", "volume show db", "volume attachments --host db1", "target list"} {
		if out := s.ok(line, "db1"); strings.Contains(out, hostInitiator) {
			t.Errorf("%s shows the initiator:\n%s", line, out)
		}
	}
	s.ok("volume list --details", a.Target)
	s.ok("host list", "copy, db")

	s.failsWith(exitFailed, api.ReasonAlreadyExists, "host add db2 "+hostInitiator)
	s.ok("host add db2 --rename " + hostInitiator)
	s.failsWith(exitFailed, api.ReasonVolumeAttached, "host remove db2")
	s.exits(exitFailed, "volume delete db", "unmount it there", "volume detach db HOST")
	s.ok("volume detach db db2", "detached from db2")
	s.ok("volume detach copy db2")
	s.ok("host rm db2")
	s.failsWith(exitFailed, api.ReasonHostNotFound, "host remove db2")
}
