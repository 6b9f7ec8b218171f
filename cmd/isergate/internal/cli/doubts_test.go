package cli

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestFlagsInMonthsAreQuestioned(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.Exits(0, "volume create a --size 1MiB --history 1m", "--history: 1m is read as 1 minute")
	s.Exits(0, "snapshot schedule create a s --keep 1 --dry-run --every 3m", "--every: 3m is read as 3 minutes")
	s.Exits(0, "mirror add m file://"+t.TempDir()+" --delete-after 6m", "--delete-after: 6m is read as")
	s.Exits(0, "token create t --role viewer --expires 12m", "--expires: 12m is read as")
	for _, line := range []string{"volume set a --history 1min --recovery-point 1m", "snapshot schedule create a s --keep 1 --dry-run --every 15m"} {
		if _, said := s.Exits(0, line); strings.Contains(said, "is read as") {
			t.Errorf("%s: %s", line, said)
		}
	}
	s.Exits(0, "volume delete a --purge-after 1m", "--purge-after: 1m is read as")
}

func TestPastedSpacesAreQuestioned(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	for _, args := range [][]string{
		{"host", "add", "db1", " InitiatorName=" + clitest.Initiator + " \r"},
		{"volume", "create", "a", "--size", "1MiB", "--host", clitest.Initiator + "2 "},
	} {
		var out strings.Builder
		if code := clitest.Run(append(args, "--api", s.API), &out, &out); code != 0 || !strings.Contains(out.String(), "trailing space") {
			t.Errorf("%q: exit %d: %s", args, code, &out)
		}
	}
	s.OK("host add db1 "+clitest.Initiator, clitest.Unchanged)
}
