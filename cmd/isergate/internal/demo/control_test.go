package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyAFailureEndsTheDemo(t *testing.T) {
	dir, out := t.TempDir(), new(strings.Builder)
	failsWith(t, Take(t.Context(), dir, "early", out), "no demo is running")
	check(t, os.Mkdir(filepath.Join(dir, dataName), 0o700))
	l, err := listen(dir)
	check(t, err)
	defer l.Close()
	results := map[string]error{"refused": refusal{errors.New("not now")}, "failed": errors.New("wrong data")}
	ended := make(chan error, 1)
	go func() {
		ended <- serveSteps(t.Context(), l, func(_ context.Context, name string, w io.Writer) error {
			fmt.Fprintln(w, name)
			return results[name]
		})
	}()
	failsWith(t, Take(t.Context(), dir, "refused", out), "not now")
	check(t, Take(t.Context(), dir, "passed", out))
	failsWith(t, Take(t.Context(), dir, "failed", out), "wrong data")
	failsWith(t, <-ended, "wrong data")
	if strings.ReplaceAll(out.String(), waiting, "") != "refused\npassed\nfailed\n" {
		t.Errorf("output %q", out)
	}
}
