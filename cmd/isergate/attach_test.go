package main

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

const shellHost = "iqn.2026-11.com.example:host"

func TestAttachCommands(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1MiB")
	s.ok("volume attach v --exclusive "+shellHost, "CHAP secret", "(iser, tcp; iSER over iWARP)", "wwn-0x6")
	s.failsWith(exitFailed, api.ReasonVolumeAttached, "volume attach v "+shellHost+"2")
	s.ok("volume attachments --host "+shellHost, "exclusive")
	s.exits(exitUsage, "volume detach v", "--all")
	s.ok("volume detach v --all", "detached from "+shellHost)
	s.ok("volume detach v "+shellHost, "no such attachment")
}

func TestAttachWarnsOfASecondWriter(t *testing.T) {
	s := startShell(t)
	for _, host := range []string{"db1", "db2", "backup"} {
		s.ok("host add " + host + " " + shellHost + host)
	}
	s.ok("volume create v --size 1MiB")
	s.ok("snapshot create v s")
	for _, args := range []string{"v backup --read-only", "v db1", "v db1", "v backup --read-only", "v@s db2"} {
		if _, stderr := s.exits(exitOK, "volume attach "+args); strings.Contains(stderr, "warning") {
			t.Errorf("volume attach %s: %s", args, stderr)
		}
	}
	s.exits(exitOK, "volume attach v db2", "warning: db1 can also write to volume v.", "CHAP secret")
	s.ok("volume create mapped --size 1MiB --target " + shellHost + "-own")
	s.exits(exitOK, "volume attach mapped db1", "warning: the hosts of "+shellHost+"-own can also write")
}

func TestAttachAtAChosenLUN(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1MiB")
	s.ok("host add esx1 " + shellHost)
	s.ok("host show esx1", shellHost)
	s.ok("volume attach v esx1 --lun 7")
	s.ok("volume attach v " + shellHost + "2")
	s.ok("volume attachments --host "+shellHost+"2", "  7\n")
	s.failsWith(exitFailed, api.ReasonAlreadyMapped, "volume attach v esx1 --lun 8")
	s.exits(exitUsage, "volume attach v "+shellHost+"3 --lun 256", "outside 0 to 255")
	s.exits(exitOK, "volume attach v "+shellHost+"3 --lun 8", "is LUN 8 at "+shellHost+"3, but LUN 7 at esx1")
	s.ok("host list", "PATHS", "0 of 1")
	s.ok("host show esx1", "Path through", "missing")
	s.failsWith(exitFailed, api.ReasonHostNotFound, "host show esx9")
}
