package verbs

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/adaptertest"
	"github.com/isergate/isergate/internal/testtier"
)

// standInVariable tells the tests of the verbs build that they run on testdata/standin.c.
const standInVariable = "ISERGATE_STAND_IN_ADAPTER"

// TestStandInAdapter runs this package's tests in the verbs build, on a strict stand-in for rdma-core.
func TestStandInAdapter(t *testing.T) {
	if os.Getenv(standInVariable) != "" {
		t.Skip("already running on the stand-in")
	}
	testtier.System.Need(t, "gcc")
	dir := t.TempDir()
	if _, err := adaptertest.Build(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
	tests := exec.CommandContext(t.Context(), "go", "test", "-v", "-count=1", "-vet=off", "-timeout=5m", "-tags=verbs,netgo,osusergo",
		"-exec", "env LD_LIBRARY_PATH="+dir, ".")
	// The stand-in takes any IPv4 address, and sends nothing to it.
	tests.Env = append(os.Environ(), "CGO_ENABLED=1", standInVariable+"=1", "ISERGATE_RDMA_ADDRESS=192.0.2.1")
	out, err := tests.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestProvider ") || !strings.Contains(string(out), "--- PASS: TestTarget ") {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}
