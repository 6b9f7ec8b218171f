package main

import "testing"

func TestRestrictedTokenCommands(t *testing.T) {
	s := startShell(t)
	s.ok("token create k8s --role operator --prefix k8s- --quota 2TiB --max-volumes 10 --max-hosts 3 --expires 90d", "isergate_")
	s.ok("token create plain")
	s.exits(exitOK, "token create forgot --prefix k8s-", "--role operator")
	s.ok("token list", "k8s-", "TiB, 10 volumes, 3 hosts", "never", "@socket")
	for _, flags := range []string{"--prefix=", "--prefix k --quota 0", "--prefix k --quota 20", "--quota 1GiB", "--max-hosts 1", "--prefix k --max-volumes 0", "--prefix k --max-hosts -1", "--expires 0", "--prefix k --role admin"} {
		s.exits(exitUsage, "token create t "+flags)
	}
}

func TestLimitsAtCreation(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1MiB --max-iops 500 --burst 2s")
	s.ok("volume show v", "500 IOPS, burst 2s")
	s.ok("volume clone v w --max-iops 70")
	s.ok("volume show w", "70 IOPS, burst 1s")
	s.exits(exitUsage, "volume create x --size 1MiB --burst 2s", "needs a limit")
	s.exits(exitUsage, "volume create x --size 1MiB --max-iops -1", "invalid IOPS")
}
