// Command mutants breaks the program on purpose, one change at a time, and runs the test that must notice. It changes no file of the
// tree: the compiler is handed the changed file in the place of the right one (go build -overlay).
//
//	go run ./.ci/mutants                 every change; a table at the end, and exit code 1 if one was not noticed
//	go run ./.ci/mutants -run REGEXP     those whose name matches
//	go run ./.ci/mutants -skip REGEXP    those whose name does not match
//	go run ./.ci/mutants -record         also notes in seeds.json which seed has found each change
//	go run ./.ci/mutants -check          only that each change still applies, and that its test exists
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// mutant is one change, and the test that must notice it.
type mutant struct {
	name     string // what is broken
	file     string // relative to the root of the module
	from, to string // from occurs exactly once in the file
	also     []edit // further changes, where several guards overlap
	test     test
}

type edit struct{ file, from, to string }

// test is a run of go test.
type test struct {
	pkg, run string
	env      []string // NAME=VALUE
	args     []string // of the test's own
	replay   bool     // it runs on the replay build
}

// String is the command as it is typed into a shell.
func (t test) String() string {
	words := append([]string{}, t.env...)
	words = append(words, "go", "test")
	if strings.ContainsAny(t.run, "$|") {
		words = append(words, "-run", "'"+t.run+"'")
	} else {
		words = append(words, "-run", t.run)
	}
	words = append(words, t.pkg)
	if len(t.args) > 0 {
		words = append(append(words, "-args"), t.args...)
	}
	return strings.Join(words, " ")
}

// outcome is what became of a run.
type outcome struct {
	failed  bool
	broken  string        // the run says nothing about the program: why
	after   time.Duration // from the start of the tests to the first that failed, or to a panic
	message string        // what it said first
	test    string        // its name
}

// event is a line of go test -json.
type event struct {
	Time   time.Time
	Action string
	Test   string
	Output string
}

// said is a line of a test's, and beside one that is no finding.
var (
	said   = regexp.MustCompile(`^\s*\w+\.go:\d+: (.*)`)
	beside = regexp.MustCompile(`^(seed \d+$|campaign: )`)
)

// runTest runs t, with files in the place of those of the tree. It ends with ctx.
func runTest(ctx context.Context, t test, files map[string][]byte) (o outcome, err error) {
	dir, err := os.MkdirTemp("", "isergate-mutants-")
	if err != nil {
		return o, err
	}
	defer os.RemoveAll(dir)
	overlay, variables, err := writeOverlay(dir, files, t.replay)
	if err != nil {
		return o, err
	}
	args := []string{"test", "-json", "-count=1", "-failfast", "-vet=off", "-timeout=1h", "-exec=env -u GOGC " + variables, "-run", t.run, t.pkg}
	if len(t.args) > 0 {
		args = append(append(args, "-args"), t.args...)
	}
	goCommand := "go"
	if t.replay {
		goCommand = filepath.Join(dir, "go") // written by .ci/overlay
	}
	cmd := exec.CommandContext(ctx, goCommand, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) } // the test too, and not go alone
	cmd.Env = append(append(os.Environ(), "ISERGATE_SYSTEM=1"), t.env...)
	cmd.Env = append(cmd.Env, "GOGC=400") // for the compiler and linker, which take most of the time
	// The overlay is in the environment for the tests that build the program.
	cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return o, err
	}
	if err := cmd.Start(); err != nil {
		return o, err
	}
	var began time.Time
	var build strings.Builder
	running, judged, panicked := "", false, ""
	first := map[string]string{} // by test
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			continue
		}
		switch e.Action {
		case "start":
			began = e.Time
		case "run":
			running = e.Test
		case "build-output":
			build.WriteString(e.Output)
		case "output":
			if m := said.FindStringSubmatch(e.Output); m != nil {
				if first[e.Test] == "" && !beside.MatchString(m[1]) {
					first[e.Test] = m[1]
				}
			} else if panicked == "" && (strings.HasPrefix(e.Output, "panic: ") || strings.HasPrefix(e.Output, "fatal error: ")) {
				panicked = strings.TrimSpace(e.Output)
				judged, o.test, o.after, o.message = true, running, e.Time.Sub(began), cmp.Or(first[running], panicked)
			}
		case "fail":
			if e.Test != "" && !judged {
				judged, o.test, o.after, o.message = true, e.Test, e.Time.Sub(began), first[e.Test]
			}
		}
	}
	if err := lines.Err(); err != nil {
		return o, err
	}
	o.failed = cmd.Wait() != nil
	if ctx.Err() != nil {
		return o, ctx.Err()
	}
	switch {
	case running == "":
		o.broken = cmp.Or(strings.TrimSpace(build.String()), "no test ran")
	case strings.HasPrefix(panicked, "panic: test timed out"):
		o.broken = panicked
	case o.failed && !judged:
		o.broken = "the tests ended before one failed: " + cmd.ProcessState.String()
	}
	return o, nil
}

// apply returns the changed files by path.
func (m *mutant) apply(root string) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, e := range append([]edit{{m.file, m.from, m.to}}, m.also...) {
		path := filepath.Join(root, e.file)
		if files[path] == nil {
			var err error
			if files[path], err = os.ReadFile(path); err != nil {
				return nil, err
			}
		}
		if n := bytes.Count(files[path], []byte(e.from)); n != 1 {
			return nil, fmt.Errorf("%s: the text to change occurs %d times, not once: %q", e.file, n, e.from)
		}
		files[path] = bytes.Replace(files[path], []byte(e.from), []byte(e.to), 1)
		if _, err := parser.ParseFile(token.NewFileSet(), path, files[path], parser.SkipObjectResolution); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// writeOverlay writes files and their overlay to dir. With replay, the overlay includes the replay
// build, whose tests need the variables.
func writeOverlay(dir string, files map[string][]byte, replay bool) (path, variables string, err error) {
	path = filepath.Join(dir, "json")
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	if replay {
		cmd := exec.Command(".ci/overlay", dir)
		cmd.Stderr = os.Stderr
		printed, errRun := cmd.Output()
		text, errRead := os.ReadFile(path)
		if err := cmp.Or(errRun, errRead, json.Unmarshal(text, &overlay)); err != nil {
			return "", "", err
		}
		variables = strings.TrimSpace(string(printed))
	}
	for name, text := range files {
		changed := filepath.Join(dir, fmt.Sprintf("changed%d.go", len(overlay.Replace)))
		if err := os.WriteFile(changed, text, 0o600); err != nil {
			return "", "", err
		}
		overlay.Replace[name] = changed
	}
	text, err := json.Marshal(overlay)
	return path, variables, cmp.Or(err, os.WriteFile(path, text, 0o600))
}

// tableCell makes text fit for a cell of a Markdown table.
func tableCell(s string) string {
	const most = 160
	if r := []rune(s); len(r) > most {
		s = string(r[:most]) + "…"
	}
	return strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(s)
}

func run(ctx context.Context) error {
	check := flag.Bool("check", false, "only look whether each change still applies")
	record := flag.Bool("record", false, "note in "+seedsFile+" which seed has found each change")
	only := flag.String("run", "", "regular expression: only the changes whose name matches")
	skip := flag.String("skip", "^$", "regular expression: leave out the changes whose name matches")
	flag.Parse()
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	skipped, err := regexp.Compile(*skip)
	if err != nil {
		return err
	}
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return err
	}
	root := filepath.Dir(strings.TrimSpace(string(out)))
	if err := os.Chdir(root); err != nil {
		return err
	}
	var list []mutant
	stale := 0
	for _, m := range mutants {
		if !wanted.MatchString(m.name) || skipped.MatchString(m.name) {
			continue
		}
		list = append(list, m)
		_, err := m.apply(root)
		if err := cmp.Or(err, testtier.CheckSelection(m.test.pkg, m.test.run)); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", m.name, err)
			stale++
		}
	}
	if stale > 0 {
		return fmt.Errorf("%d of %d changes do not apply any more: bring .ci/mutants up to date", stale, len(list))
	}
	if len(list) == 0 {
		return fmt.Errorf("no change has a name that matches %q", *only)
	}
	known, err := readSeeds()
	if err != nil || *check {
		return err
	}

	began := time.Now()
	unchanged := map[string]outcome{} // how tests end without any change
	noticed := 0
	var table strings.Builder
	table.WriteString("| what is broken | where | noticed by | after | which said |\n|---|---|---|---|---|\n")
	for _, m := range list {
		files, err := m.apply(root)
		if err != nil {
			return err
		}
		o, err := known.search(m, func(t test) (outcome, error) { return runTest(ctx, t, files) })
		if err != nil {
			return err
		}
		seed := m.test.seedOf(o)
		control := m.test.only(seed) // must pass without the change
		if _, ran := unchanged[control.String()]; o.failed && !ran {
			if unchanged[control.String()], err = runTest(ctx, control, nil); err != nil {
				return err
			}
		}
		if c := unchanged[control.String()]; c.failed || c.broken != "" {
			o.broken = "fails without any change: " + cmp.Or(c.broken, c.message)
		}
		by, after := "`"+control.String()+"`", fmt.Sprintf("%.1f s", o.after.Seconds())
		if o.failed && o.broken == "" {
			noticed++
			if *record && seed != 0 {
				if err := known.record(m.name, seed); err != nil {
					return err
				}
			}
		} else {
			by, after, o.message = "**nobody**: "+by, "-", o.broken
		}
		fmt.Fprintf(os.Stderr, "%s: %s, %s: %s\n", m.name, by, after, o.message)
		fmt.Fprintf(&table, "| %s | `%s` | %s | %s | %s |\n", tableCell(m.name), m.file, strings.ReplaceAll(by, "|", `\|`), after, tableCell(o.message))
	}
	fmt.Printf("%s\n%d changes, %d noticed, in %s.\n", table.String(), len(list), noticed, time.Since(began).Round(time.Second))
	if noticed < len(list) {
		return fmt.Errorf("%d changes were not noticed", len(list)-noticed)
	}
	return nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}
