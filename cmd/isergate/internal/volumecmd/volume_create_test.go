package volumecmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestRepeatedSetUp(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("host add other " + clitest.Initiator + "2")
	if out := s.OK("host add db1 " + clitest.Initiator); strings.Contains(out, clitest.Unchanged) {
		t.Errorf("the first run says: %s", out)
	}
	s.OK("host add db1 "+clitest.Initiator, clitest.Unchanged)
	s.Exits(clitest.ExitFailed, "host add db1 "+clitest.Initiator+"3")

	const schedule = "snapshot schedule create auto --all --history 24h --keep-daily 14"
	for line, others := range map[string][]string{
		"volume create db --size 1MiB --host db1": {" --size 2MiB", " --host other", " --protect", " --label a=b", " --ack object"},
		schedule: {" --keep-daily 7", " --history 1h", " --at 02:00"},
		"mirror add offsite file://" + t.TempDir(): {"/other", " --delete-after 1d", " --rate 1MiB"},
	} {
		if out := s.OK(line + " --if-not-exists"); strings.Contains(out, clitest.Unchanged) {
			t.Errorf("the first run says: %s", out)
		}
		s.Exits(clitest.ExitFailed, line, "already exists")
		for _, other := range others {
			s.Exits(clitest.ExitFailed, line+other+" --if-not-exists", "already exists")
		}
		s.Exits(0, line+" --if-not-exists -o json", `"name"`, clitest.Unchanged)
		if out := s.OK(line+" --if-not-exists", clitest.Unchanged); strings.Contains(out, "mkfs") {
			t.Errorf("the second run advises formatting: %s", out)
		}
	}
	for _, name := range []string{"z", "a", "m"} {
		s.OK("volume create --size 1MiB " + name)
	}
	s.OK(schedule+" --if-not-exists", clitest.Unchanged)
}

func TestRepeatCompletesAVolume(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("host add db1 " + clitest.Initiator)
	line := "volume create db --size 1MiB --if-not-exists"
	s.OK(line)
	for _, step := range []string{" --history 1h", " --host db1"} {
		line += step
		if out := s.OK(line, "already existed"); strings.Contains(out, clitest.Unchanged) || strings.Contains(out, "mkfs") {
			t.Errorf("%s: %s", line, out)
		}
		s.OK(line, clitest.Unchanged)
	}
}
