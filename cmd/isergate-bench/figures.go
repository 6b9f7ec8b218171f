package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The files that -figures rewrites, relative to the root of the source tree.
const (
	performancePage = "docs/reference/performance.md"
	readmePage      = "README.md"
)

// figurePart is a part as the manual shows it.
type figurePart struct {
	name    string
	timeout time.Duration // about twice its time on two cores, so that a hung part does not stop the rest
	flags   []string
	summary func(*Report) section // for the README; may be nil
}

// figureParts run in this order, those of the README first. The page describes their flags.
var figureParts = []figurePart{
	// After each load that writes, s3backer uploads most of the volume again, so it gets only one.
	{"tier", 11 * time.Minute, []string{"-tier-time=3s", "-cases=(isergate|tgt)$|random (read|write) depth|overwrites|skewed"}, (*Report).tierSummary},
	{"aged", 5 * time.Minute, nil, (*Report).agedSummary},
	{"busy", 7 * time.Minute, []string{"-tier-time=5s"}, (*Report).busySummary},
	{"fleet", 3 * time.Minute, []string{"-cases=cluster"}, (*Report).fleetSummary},
	{"writes", 6 * time.Minute, []string{"-journal=1GiB", "-tier-size=256MiB", "-tier-time=2s"}, nil},
	{"cold", 3 * time.Minute, []string{"-journal=1GiB"}, nil},
	{"targets", 3 * time.Minute, []string{"-time=1s", "-cases=random write depth=1 |sequential write"}, nil},
}

// figuresCommand runs -figures. The other flags that were given override those of every part.
func figuresCommand(ctx context.Context, dir string, flags *flag.FlagSet, stdout, stderr io.Writer) (err error) {
	var given []string
	flags.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "figures":
		case "parts", "cases", "quick", "json", "markdown":
			fmt.Fprintf(stderr, "-figures chooses its own loads and files: leave out -%s\n", f.Name)
			err = errUsage
		default:
			given = append(given, "-"+f.Name+"="+f.Value.String())
		}
	})
	if err != nil {
		return err
	}
	return figures(ctx, dir, func(p figurePart, file string) error {
		ctx, cancel := context.WithTimeout(ctx, p.timeout)
		defer cancel()
		defer os.Setenv("TMPDIR", os.TempDir()) // a run points it at a directory that it then removes
		return command(ctx, slices.Concat(p.flags, given, []string{"-parts", p.name, "-json", file}), stdout, stderr)
	}, stderr)
}

// figures measures each part that has no report in dir, and updates the pages after each one. It
// continues after a part that fails.
func figures(ctx context.Context, dir string, measure func(p figurePart, file string) error, progress io.Writer) error {
	if _, err := os.Stat(performancePage); err != nil {
		return fmt.Errorf("%w: run -figures in the root of the source tree", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var missing, runs []string
	for _, p := range figureParts {
		missing = append(missing, p.name)
	}
	publish := func(p figurePart) error {
		file := filepath.Join(dir, p.name+".json")
		if _, err := os.Stat(file); err == nil {
			fmt.Fprintf(progress, "%s: using %s; delete it to measure again\n", p.name, file)
		} else if err := measure(p, file); err != nil {
			return err
		}
		var r Report
		saved, err := os.ReadFile(file)
		if err := errors.Join(err, json.Unmarshal(saved, &r)); err != nil {
			return err
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return name == p.name })
		if run := r.Machine.provenance(); !slices.Contains(runs, run) {
			runs = append(runs, run)
		}
		line := "Measured " + strings.Join(runs, " and ") + "."
		if len(missing) > 0 {
			line += " From an earlier run: " + strings.Join(missing, ", ") + "."
		}
		if err := replaceInFile(performancePage, append(r.sectionsOf(""), marked("bench run", nil, line))...); err != nil || p.summary == nil {
			return err
		}
		return replaceInFile(readmePage, p.summary(&r))
	}
	for _, p := range figureParts {
		if ctx.Err() != nil {
			break
		}
		began := time.Now()
		if err := publish(p); err != nil {
			fmt.Fprintf(progress, "== %s failed after %v: %v\n", p.name, time.Since(began).Round(time.Second), err)
			if !slices.Contains(missing, p.name) {
				missing = append(missing, p.name)
			}
		} else {
			fmt.Fprintf(progress, "== %s took %v\n", p.name, time.Since(began).Round(time.Second))
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("unfinished parts: %s; the others are saved in %s, so repeat the command to continue", strings.Join(missing, ", "), dir)
	}
	return nil
}

func replaceInFile(file string, sections ...section) error {
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	text := string(old)
	for _, s := range sections {
		if text, err = s.replaceIn(text); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	return os.WriteFile(file, []byte(text), 0o644)
}
