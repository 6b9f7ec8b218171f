package commands

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestCommonHabits(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	for _, name := range []string{"a", "b", "0"} {
		if out := s.OK("volume create --size 1MiB --target "+clitest.Target+" "+name, "standard durability"); strings.Count(out, "\n") != 1 {
			t.Errorf("more than one line:\n%s", out)
		}
	}
	s.OK("volume label a tier=gold db=")
	s.OK("volume label b tier=silver")
	for flags, want := range map[string]string{"": "0ab", "--label tier": "ab", "-l tier=gold": "a", "-l tier -l db=": "a", "-l tier=": ""} {
		var got string
		for _, v := range clitest.Decoded[[]api.Volume](t, s.OK("volume ls -o json "+flags)) {
			got += v.Name
		}
		if got != want {
			t.Errorf("volume ls %s: got %q, want %q", flags, got, want)
		}
	}

	s.OK("snapshot create a 1h --wait=1min", "at level object")
	s.OK("snapshot create b --wait 1h", "b@1h")
	s.OK("lun map " + clitest.Target + " a@1h")
	s.OK("target show "+strings.ToUpper(clitest.Target), "LUN 3", "a@1h (read-only)", "open to every initiator")
	s.OK("lun unmap "+clitest.Target+" a@1h", "LUN 3 ")
	s.OK("lun unmap "+clitest.Target+" b", "LUN 1 ")
	s.OK("lun rm "+clitest.Target+" 0", "LUN 0 ") // not the volume named 0
	s.FailsWith(clitest.ExitFailed, api.ReasonLUNNotFound, "lun unmap "+clitest.Target+" b")
	if luns := clitest.Decoded[[]map[string]any](t, s.OK("lun list -ojson")); len(luns) != 1 || luns[0]["volume"] != "0" || luns[0]["target"] != clitest.Target {
		t.Errorf("lun list: %v", luns)
	}
	s.FailsWith(clitest.ExitFailed, api.ReasonTargetNotFound, "lun ls iqn.2026-11.com.example:other")
	s.OK("snapshot rollback a@1h", "rolled back")
	for _, line := range []string{"status --wait", "status --wait 5s", "status --wait=5s", "drain --wait=1min", "volume gc a --wait=1min", "volume gc a --wait=true", "volume prefetch a --wait"} {
		s.OK(line)
	}

	s.Exits(clitest.ExitFailed, "volume rm a missing 0 b", "Volume a deleted", "Volume b deleted", `no volume "missing"`, "volume 0 is mapped")
	s.OK("lun unmap " + clitest.Target + " 2")
	if !clitest.Decoded[struct{ Done bool }](t, s.OK("volume delete 0 --purge --output json")).Done {
		t.Error("the deletion is not reported as done")
	}
	if e := s.FailsWith(clitest.ExitFailed, api.ReasonVolumeNotFound, "volume show a"); e.Code != api.CodeNotFound || e.Hint == "" {
		t.Errorf("%+v", e)
	}
}

func TestWaitEndsAtItsLimit(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB")
	if err := os.Rename(s.Bucket, s.Bucket+".away"); err != nil {
		t.Fatal(err)
	}
	if e := s.FailsWith(clitest.ExitFailed, api.Reason(api.CodeTimeout), "snapshot create v s --wait=1s"); !strings.Contains(e.Text, "timed out after 1s") {
		t.Error(e.Text)
	}
	s.Exits(clitest.ExitFailed, "drain --wait=50ms", "timed out after 50ms")
}
