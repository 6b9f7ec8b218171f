package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// run executes the part and records its result.
func (p part) run(ctx context.Context, results store, commit string) (result, error) {
	log, err := results.openLog(p)
	if err != nil {
		return result{}, err
	}
	defer log.Close()
	// Recorded first, so that a kill leaves no earlier verdict beside the new log.
	r := result{Verdict: unfinished, Commit: commit, Began: time.Now(), Failures: results.read(p).Failures}
	if err := results.write(p, r); err != nil {
		return r, err
	}
	var failure error
	for _, command := range p.commands() {
		fmt.Fprintln(log, "$", command)
		cmd := exec.CommandContext(ctx, "nice", "-n", p.niceness(), "bash", "-c", command)
		cmd.Env, cmd.Stdout, cmd.Stderr = environment(), log, log
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
		if err := cmd.Run(); err != nil {
			failure = err
		}
		if cmd.ProcessState != nil {
			r.CPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		}
	}
	if ctx.Err() != nil {
		return r, nil
	}
	// Untracked files are allowed now, because a failed fuzz target saves its input in the tree.
	if err := checkTree(commit, "no"); err != nil {
		return r, err
	}
	text, err := os.ReadFile(log.Name())
	if err != nil {
		return r, err
	}
	r.Time = time.Since(r.Began)
	if r.Verdict, r.Detail = p.judge(string(text), failure); r.Verdict == failed {
		r.Failures++
	}
	return r, results.write(p, r)
}

func (p part) niceness() string {
	if p.lane == background {
		return "10"
	}
	return "0"
}

func (p part) commands() []string {
	var commands []string
	if p.shell != "" {
		commands = append(commands, p.shell)
	}
	env := strings.Join(slices.Concat([]string{p.tier.Variable() + "=1"}, sizes[p.tier], p.env), " ")
	parallel := 4 // most tests wait
	if p.tier == testtier.Lab || p.lane == background {
		parallel = 2 // a guest or a search fills a core
	}
	for _, pkg := range slices.Sorted(maps.Keys(p.tests)) {
		if p.seeds != "" {
			for _, test := range p.tests[pkg] {
				commands = append(commands, fmt.Sprintf("%s .ci/campaign %s %s %s", env, p.seeds, pkg, test))
			}
			continue
		}
		commands = append(commands, fmt.Sprintf("%s go test -count=1 -vet=off -v -timeout 3h -parallel %d -run '^(%s)$' %s",
			env, parallel, strings.Join(p.tests[pkg], "|"), pkg))
	}
	return commands
}

// buildFlags are those of .ci/env, so that all parts share one compilation of each package.
const buildFlags = "-trimpath -tags=netgo,osusergo -gcflags=all=-dwarf=false"

// environment drops the variables that could shorten a test, give it another binary or multiply its
// memory. It turns Go's test cache off, so that a repeated part really runs.
func environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return strings.HasPrefix(name, "ISERGATE_") || slices.Contains([]string{"MAKEFLAGS", "OVERLAY", "ARCHES", "KUBERNETES", "GOGC"}, name)
	})
	return append(env, "ISERGATE_REQUIRE_ALL=1", "TESTFLAGS=-count=1", "CGO_ENABLED=0", "GOFLAGS="+buildFlags)
}

var skipLine = regexp.MustCompile(`(?m)(?:--- SKIP|^NOT RUN): (.*)`)

// judge passes a part only if its commands succeeded, skipped nothing and ran each of its tests.
func (p part) judge(log string, failure error) (verdict, string) {
	if failure != nil {
		return failed, cmp.Or(strings.Join(failures(log), ", "), failure.Error())
	}
	if m := skipLine.FindStringSubmatch(log); m != nil {
		return skipped, m[1]
	}
	seen := map[string]int{} // packages can have tests of the same name
	for _, tests := range p.tests {
		for _, test := range tests {
			if seen[test]++; strings.Count(log, "--- PASS: "+test+" ") < seen[test] {
				return skipped, test + " did not run"
			}
		}
	}
	return passed, ""
}
