package statuscmd

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestEventsSince(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create old --size 1MiB")
	since := time.Now().Format(time.RFC3339Nano)
	s.OK("volume create new --size 1MiB")
	for _, command := range []string{"events", "cluster events"} {
		s.OK(command+" --since 1h", "volume old", "volume new")
		if out := s.OK(command+" --since "+since, "volume new"); strings.Contains(out, "volume old of") {
			t.Errorf("%s:\n%s", command, out)
		}
	}
}
