package campaign

import (
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"syscall"
	"testing"

	"github.com/isergate/isergate/internal/sitetest"
)

// namespaceEnv is set once the test binary has a mount namespace of its own.
const namespaceEnv = "ISERGATE_CAMPAIGN_NAMESPACE"

// cannotMount says why the tests cannot mount file systems, if they cannot.
var cannotMount error

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // heaps are small here, and collecting them takes a sixth of the time
	sitetest.ServeIfChild[settings]()
	if os.Getenv(namespaceEnv) == "" {
		cannotMount = fmt.Errorf("full file systems need a private mount namespace: %w", enterNamespace())
		if os.Getenv("ISERGATE_REQUIRE_ALL") != "" {
			fmt.Fprintln(os.Stderr, cannotMount)
			os.Exit(1)
		}
	}
	m.Run()
}

// enterNamespace runs the tests again in a private mount namespace. It returns only if it fails.
func enterNamespace() error {
	probe := exec.Command("unshare", "-rm", "mount", "-t", "tmpfs", "tmpfs", os.TempDir())
	if out, err := probe.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", probe, err, out)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return syscall.Exec(probe.Path, append([]string{"unshare", "-rm", self}, os.Args[1:]...), append(os.Environ(), namespaceEnv+"=1"))
}
