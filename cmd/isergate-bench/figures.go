package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// The files that -figures rewrites, relative to the root of the source tree.
const (
	performancePage = "docs/reference/performance.md"
	readmePage      = "README.md"
)

// figures continues each selected part from its report in dir, and rewrites its figures in the pages.
// A part that fails leaves the pages as they are, and does not stop the others.
func figures(ctx context.Context, dir string, o Options, stdout io.Writer) (failed error) {
	if _, err := os.Stat(performancePage); err != nil {
		return fmt.Errorf("%w: run -figures in the root of the source tree", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	o.allPublished = o.Cases == "" && o.Targets == ""
	for _, p := range []struct {
		name  string
		parts Parts
	}{
		{"steady", Parts{Steady: o.Parts.Steady}},
		{"aged", Parts{Aged: o.Parts.Aged}},
		{"fleet", Parts{Fleet: o.Parts.Fleet}},
		{"adapter", Parts{Adapter: o.Parts.Adapter}},
	} {
		if p.parts == (Parts{}) {
			continue
		}
		o.Parts, o.Saved = p.parts, filepath.Join(dir, p.name+".json")
		r, err := run(ctx, o)
		if r != nil {
			err = errors.Join(err, r.text(stdout))
		}
		if err == nil {
			err = replaceInFile(performancePage, r.publishedSections()...)
		}
		if err == nil {
			err = rewriteSummary()
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("part %s is unfinished, repeat the command to continue: %w", p.name, err))
		}
	}
	return failed
}

// resume takes over the results in Options.Saved, if that file exists.
func (r *Report) resume() error {
	o := r.Options
	text, err := os.ReadFile(o.Saved)
	hasRows := o.Parts.Steady || o.Parts.Adapter
	if errors.Is(err, os.ErrNotExist) || (o.Again && !hasRows) {
		return nil
	}
	var saved Report
	if err := cmp.Or(err, json.Unmarshal(text, &saved)); err != nil {
		return fmt.Errorf("read %s: %w", o.Saved, err)
	}
	if s := saved.Options; s.Journal != o.Journal || s.Size != o.Size || s.Time != o.Time || s.Volumes != o.Volumes || s.Lease != o.Lease || s.Memory != o.Memory {
		return fmt.Errorf("%s was measured with other sizes or times: repeat its flags, or delete it", o.Saved)
	}
	if o.Parts.Steady && saved.Machine.Fio != r.Machine.Fio {
		return fmt.Errorf("%s was measured with another client: repeat its -fio, or delete it", o.Saved)
	}
	*r = saved
	if r.Options = o; hasRows {
		r.Notes = nil // they name what is missing
	}
	return nil
}

// save writes the report to Options.Saved, if that is set.
func (h *harness) save() error {
	if h.report.Machine.LoadAfter = loadAverage(); h.o.Saved == "" {
		return nil
	}
	var b bytes.Buffer
	if err := errors.Join(h.report.json(&b), os.WriteFile(h.o.Saved+".new", b.Bytes(), 0o644)); err != nil {
		return err
	}
	return os.Rename(h.o.Saved+".new", h.o.Saved)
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
