package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

const (
	dashboardSource = repoRoot + "/gateway/internal/dashboard/web"
	esbuild         = dashboardSource + "/node_modules/.bin/esbuild"

	// markup is given as a label, an alias or an error message. Pages must show it as text.
	markup = "<img src=x id=injected>"
)

func needBrowser(t testing.TB) {
	t.Helper()
	testtier.System.Need(t, "node", "chromium", esbuild)
}

// script is a running program of the dashboard's test directory, which drives Chromium. It
// exchanges lines of text with the test.
type script struct {
	t    testing.TB
	in   io.WriteCloser
	out  *bufio.Scanner
	wait func() error
}

func startScript(t testing.TB, name string) *script {
	t.Helper()
	needBrowser(t)
	bundle := "node_modules/.cache/" + rand.Text() + ".mjs" // where Node.js finds the packages
	must(t, esbuild, dashboardSource+"/test/"+name, "--bundle", "--packages=external", "--format=esm", "--outfile="+dashboardSource+"/"+bundle)
	limit := 20 * time.Minute
	if testtier.Any() { // parallel subtests wait for their turn behind the guests
		limit = 2 * time.Hour
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	cmd := exec.CommandContext(ctx, "node", bundle, markup)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = dashboardSource, &stderr
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	s := &script{t, in, bufio.NewScanner(out), sync.OnceValue(func() error {
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%w: %s", err, &stderr)
		}
		return nil
	})}
	t.Cleanup(func() {
		_ = in.Close() // the script then closes its browser and exits
		_ = s.wait()
		cancel()
		_ = os.Remove(dashboardSource + "/" + bundle)
	})
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return s
}

// serve answers each request of the script with the first line of a reply, until the script exits.
func (s *script) serve(answer func(verb, arg string) string) {
	s.t.Helper()
	var requests []string
	defer func() { s.t.Logf("the script's requests:\n%s", strings.Join(requests, "\n")) }() // after the error, for CI's summary
	for s.out.Scan() {
		requests = append(requests, s.out.Text())
		verb, arg, _ := strings.Cut(s.out.Text(), " ")
		reply, _, _ := strings.Cut(answer(verb, arg), "\n")
		fmt.Fprintln(s.in, reply)
	}
	if err := s.wait(); err != nil {
		s.t.Fatalf("the browser's script failed: %v", err)
	}
}

// browser shows a gateway's overview in Chromium. It is not safe for concurrent use.
type browser struct{ *script }

func openBrowser(t testing.TB) browser {
	t.Helper()
	return browser{startScript(t, "problems.ts")}
}

// logIn opens the overview of a gateway that runs with --dashboard. A restart ends the session.
func (b browser) logIn(g *gatewayProcess) {
	b.t.Helper()
	link, _, _ := strings.Cut(g.run("dashboard"), "\n")
	b.call("open " + link)
}

// problemCodes returns the sorted, distinct codes of the problems that the page shows now, without
// the dismissed ones. The page lags up to 3 s behind the API, so poll it.
func (b browser) problemCodes() []string {
	b.t.Helper()
	return slices.Compact(slices.Sorted(strings.FieldsSeq(b.call("codes"))))
}

func (b browser) call(request string) string {
	b.t.Helper()
	if fmt.Fprintln(b.in, request); !b.out.Scan() {
		b.t.Fatalf("the browser's script failed: %v", b.wait())
	}
	return b.out.Text()
}
