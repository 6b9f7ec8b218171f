package testtier

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Need skips the test and names the first program that is not installed. It is for programs that
// "make test" installs; for others, use System.Need.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err == nil {
			continue
		}
		if os.Getenv("ISERGATE_REQUIRE_ALL") == "1" {
			t.Fatalf("%s is not installed, and ISERGATE_REQUIRE_ALL=1 asks for it", program)
		}
		t.Skipf("%s is not installed: run make install", program)
	}
}

// Need skips the test unless the tier is selected and the programs are installed. A benchmark needs
// only the programs.
func (tier Tier) Need(t testing.TB, programs ...string) {
	t.Helper()
	if _, benchmark := t.(*testing.B); !benchmark && !tier.On() {
		t.Skipf("needs %s: run make test-%s, or set %s=1", strings.Join(programs, ", "), tier, tier.Variable())
	}
	Need(t, programs...)
}
