// Package adaptertest builds and controls the stand-in for an RDMA adapter, which replaces rdma-core in
// the tests of package verbs and in the benchmark. iser/verbs/testdata/standin.c describes it.
package adaptertest

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

const verbsPackage = "github.com/isergate/isergate/iser/verbs"

// Build compiles the stand-in into dir, and returns the library's path. A verbs build loads it if dir
// is in LD_LIBRARY_PATH. The working directory must be within the source tree.
func Build(ctx context.Context, dir string) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-find", "-f", "{{.Dir}}", verbsPackage).Output()
	if err != nil {
		return "", fmt.Errorf("cannot find the source of the stand-in adapter: %w: run this in the source tree", err)
	}
	sources, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(out)), "testdata", "*.c"))
	if err != nil {
		return "", err
	}
	library := filepath.Join(dir, "librdmacm.so.1")
	args := []string{"-std=gnu2x", "-O3", "-Wall", "-Wextra", "-Werror", "-fno-strict-aliasing",
		"-shared", "-fPIC", "-pthread", "-Wl,-Bsymbolic,-z,defs", "-o", library}
	args = append(append(args, sources...), "-lm")
	if out, err := exec.CommandContext(ctx, "gcc", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("cannot build the stand-in adapter, which needs gcc and librdmacm-dev: %w\n%s", err, out)
	}
	return library, nil
}
