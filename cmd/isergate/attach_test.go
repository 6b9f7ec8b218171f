package main

import (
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
