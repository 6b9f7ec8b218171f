package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
)

// quietLimit is the time without output after which the next passed test is printed.
const quietLimit = 30 * time.Second

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
}

// report prints the events of one go command.
type report struct {
	out      io.Writer
	verbose  bool
	packages map[string]bool // on the command line
	named    []string        // tests on the command line

	held          map[string][]event // by package: the output that a failure would print
	started       map[string]bool    // tests
	ended, passed int                // packages and tests
	printedAt     time.Time
}

var listOfNames = regexp.MustCompile(`^\^\(([\w|]+)\)\$$`)

func newReport(args []string, out io.Writer) *report {
	r := &report{out: out, packages: map[string]bool{}, held: map[string][]event{}, started: map[string]bool{}, printedAt: time.Now()}
	for i, arg := range args {
		switch {
		case arg == "-v":
			r.verbose = true
		case arg == "." || strings.HasPrefix(arg, "./"):
			r.packages[arg] = true
		case strings.HasPrefix(arg, "-run") || strings.HasPrefix(arg, "-skip"):
			r.named = nil // a later flag replaces or narrows the list
		case i > 0 && args[i-1] == "-run":
			if m := listOfNames.FindStringSubmatch(arg); m != nil {
				r.named = strings.Split(m[1], "|")
			}
		}
	}
	return r
}

func (r *report) read(events io.Reader) error {
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) != nil {
			e = event{Output: string(line)}
		}
		r.add(e)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (r *report) add(e event) {
	if e.Action == "run" {
		r.started[e.Test] = true
	}
	switch {
	case r.verbose || e.Package == "": // the compiler's errors have no package
		fmt.Fprint(r.out, e.Output)
	case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
		r.held[e.Package] = append(r.held[e.Package], e)
	case e.Action != "pass" && e.Action != "skip" && e.Action != "fail":
	case e.Test == "":
		r.endPackage(e)
	default:
		r.endTest(e)
	}
}

func (r *report) endTest(e event) {
	var verdict, log strings.Builder
	r.held[e.Package] = slices.DeleteFunc(r.held[e.Package], func(held event) bool {
		switch {
		case held.Test != e.Test:
			return false
		case strings.HasPrefix(held.Output, "--- FAIL"):
			verdict.WriteString(held.Output)
		default:
			log.WriteString(held.Output)
		}
		return true
	})
	switch e.Action {
	case "fail":
		r.printf("%s%s", &verdict, &log)
	case "pass":
		r.passed++
		if time.Since(r.printedAt) > quietLimit {
			r.printf("%d tests have passed, most recently %s\n", r.passed, e.Test)
		}
	}
}

// endPackage prints go test's summary. After a failure it prints the output of unfinished tests too,
// which holds any panic.
func (r *report) endPackage(e event) {
	held := r.held[e.Package]
	delete(r.held, e.Package)
	r.ended++
	for i, line := range held {
		if i == len(held)-1 {
			r.printf("%d/%d %s", r.ended, len(r.packages), line.Output)
		} else if e.Action == "fail" {
			r.printf("%s", line.Output)
		}
	}
}

func (r *report) printf(format string, args ...any) {
	fmt.Fprintf(r.out, format, args...)
	r.printedAt = time.Now()
}

func (r *report) checkSelection() error {
	missing := slices.DeleteFunc(r.named, func(name string) bool { return r.started[name] })
	if len(missing) > 0 {
		return fmt.Errorf("these packages have no %s: correct the name, probably in .ci/lists", strings.Join(missing, ", "))
	}
	if len(r.started) == 0 {
		return errors.New("no test was selected: check the pattern and the packages")
	}
	return nil
}
