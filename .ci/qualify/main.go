// Command qualify runs the long tests in parts, and prints one table of results. A result counts for
// the source tree on which its part ran.
//
//	go run ./.ci/qualify                runs the parts that a release needs, unless they have passed
//	go run ./.ci/qualify PART...        runs these parts, even if they have passed
//	go run ./.ci/qualify -table         runs nothing
//
// It exits with 0 if the named parts, or else those that a release needs, have passed on this tree.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// qualification is a run in the checkout that is the working directory.
type qualification struct {
	parts   []part
	results store
	out     io.Writer
}

func (q qualification) run(ctx context.Context, names []string, tableOnly bool) error {
	head, err := output("git", "rev-parse", "HEAD")
	if err != nil {
		return err
	}
	if !tableOnly {
		if err := checkTree(head, "normal"); err != nil {
			return err
		}
	}
	tree, err := output("git", "rev-parse", "HEAD^{tree}")
	if err != nil {
		return err
	}
	q.parts = slices.Clone(q.parts)
	for i := range q.parts {
		q.parts[i].key = tree + "-" + runtime.Version()
	}
	wanted, err := q.find(names)
	if err != nil {
		return err
	}
	notPassed := func() []part {
		return slices.DeleteFunc(slices.Clone(wanted), func(p part) bool { return q.results.read(p).Verdict == passed })
	}
	if !tableOnly {
		pending := wanted
		if len(names) == 0 {
			pending = notPassed()
		}
		began := time.Now()
		err = q.runAll(ctx, head, pending)
		if len(pending) > 0 {
			fmt.Fprintf(q.out, "The run took %.0f minutes.\n", time.Since(began).Minutes())
		}
	}
	q.results.printTable(q.out, slices.DeleteFunc(slices.Clone(q.parts), func(p part) bool {
		return !p.release && !slices.Contains(names, p.name) && q.results.read(p).Verdict == notRun
	}))
	if n := len(notPassed()); err == nil && n > 0 {
		err = fmt.Errorf("%d of %d parts have not passed on %.8s", n, len(wanted), head)
	}
	return err
}

// find returns the named parts, or those that a release needs if there are no names.
func (q qualification) find(names []string) ([]part, error) {
	var known []string
	var found []part
	for _, p := range q.parts {
		known = append(known, p.name)
		byDefault := len(names) == 0 && p.release
		if byDefault || slices.Contains(names, p.name) {
			found = append(found, p)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("no part %q: choose from %s", name, strings.Join(known, ", "))
		}
	}
	return found, nil
}

// runAll continues after a failed part. It returns an error only if it cannot record results.
func (q qualification) runAll(ctx context.Context, commit string, parts []part) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var printing sync.Mutex
	say := func(p part, text string) {
		printing.Lock()
		defer printing.Unlock()
		fmt.Fprintf(q.out, "%s: %s\n", p.name, text)
	}
	runLane := func(l lane) {
		for _, p := range parts {
			if p.lane != l || ctx.Err() != nil {
				continue
			}
			say(p, "started, log in "+q.results.path(p, ".log"))
			r, err := p.run(ctx, q.results, commit)
			if err != nil {
				stop(fmt.Errorf("%s: %w", p.name, err))
				return
			}
			say(p, strings.TrimSpace(string(r.Verdict)+" "+r.Detail))
		}
	}
	runLane(alone)
	var lanes sync.WaitGroup
	lanes.Go(func() { runLane(realTime) })
	lanes.Go(func() { runLane(background) })
	lanes.Wait()
	return context.Cause(ctx)
}

// checkTree fails unless the checkout equals commit. untracked is git's mode for untracked files.
func checkTree(commit, untracked string) error {
	head, err := output("git", "rev-parse", "HEAD")
	if err != nil {
		return err
	}
	if head != commit {
		return fmt.Errorf("the checkout moved from %.8s to %.8s during the run", commit, head)
	}
	changes, err := output("git", "status", "--porcelain", "--untracked-files="+untracked)
	if changes != "" {
		return fmt.Errorf("results name their commit, so commit or remove these changes first:\n%s", changes)
	}
	return err
}

func output(args ...string) (string, error) {
	out, err := exec.Command(args[0], args[1:]...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %s", strings.Join(args, " "), exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func main() {
	state := cmp.Or(os.Getenv("XDG_STATE_HOME"), filepath.Join(os.Getenv("HOME"), ".local/state"))
	tableOnly := flag.Bool("table", false, "print the table and run nothing")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	planned, err := plan(parts, listTier)
	q := qualification{planned, store(filepath.Join(state, "isergate/qualify")), os.Stdout}
	if err == nil {
		err = q.run(ctx, flag.Args(), *tableOnly)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "qualify:", err)
		os.Exit(1)
	}
}
