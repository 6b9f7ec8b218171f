package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"
)

// Options say what is measured, and how long. Sizes are bytes.
type Options struct {
	Isergate string        `json:"-"` // the binary
	Against  string        `json:"-"` // the last release's; empty: none
	Fio      string        `json:"-"`
	Dir      string        `json:"-"` // where the data of all targets goes, in a directory that is removed again
	Rounds   int           `json:"rounds"`
	Time     time.Duration `json:"time_ns"`            // the least that a steady rate covers
	Size     int64         `json:"size_bytes"`         // of the data volume
	Journal  int64         `json:"journal_bytes"`      // of a gateway
	Volumes  int           `json:"volumes"`            // of the fleet part
	Lease    time.Duration `json:"lease_ns,omitempty"` // of clusters; 0: what init writes
	NoTgt    bool          `json:"-"`                  // leave the peer out
	Parts    Parts         `json:"parts"`
	Profile  string        `json:"profile,omitempty"`
	Cases    string        `json:"cases,omitempty"`   // regular expression for the keys of workloads; empty: all
	Targets  string        `json:"targets,omitempty"` // separated by commas; empty: those of each workload
	Saved    string        `json:"-"`                 // a file whose report the run continues and updates
	Again    bool          `json:"-"`                 // discard the saved results of what is selected
	Progress io.Writer     `json:"-"`

	// StolenPercent is the share of stolen CPU time above which a sample is repeated.
	StolenPercent float64 `json:"stolen_percent"`

	// Memory is the setting "memory" of the adapter part's nodes, with which its data scales.
	Memory int64 `json:"memory_bytes,omitempty"`

	allPublished             bool  // measure every row of the manual, not only the default ones
	smallVolumes, maxWindows int   // tests use fewer; 0: the usual number
	scale                    int64 // tests scale the adapter part's data with this instead of Memory

	// Unused, but part of the released API.
	Destage, TierSize, Dirty int64         `json:"-"`
	TierTime                 time.Duration `json:"-"`
}

// Parts are what a run consists of.
type Parts struct {
	Steady bool `json:"steady"` // I/O and pauses on aged data
	Fleet  bool `json:"fleet"`  // creation and failover of many volumes
	Aged   bool `json:"aged"`   // fragmented volumes, in the engine alone

	Adapter bool `json:"adapter"` // iSER on the stand-in for an RDMA adapter

	// Unused, but part of the released API.
	Tier, Busy, Writes, Cold, Restart, Targets, Store, Transports, Replicas, Mirror bool `json:"-"`
}

// harness is a run, or a stage of it with its own directory and processes.
type harness struct {
	o       Options
	began   time.Time
	cases   *regexp.Regexp
	hasCeph func() bool
	report  *Report

	dir      string
	portalIP string // of the gateways; empty: loopback
	launcher *launcher
	cleanup  []func()
}

// run measures the selected parts, and leaves no process or data behind. If a part fails,
// it returns the results so far with the error.
func run(ctx context.Context, o Options) (*Report, error) {
	cases, err := regexp.Compile(o.Cases)
	if err != nil {
		return nil, err
	}
	if o.Isergate, err = filepath.Abs(o.Isergate); err != nil {
		return nil, err
	}
	if _, err := os.Stat(o.Isergate); err != nil {
		return nil, fmt.Errorf("the isergate binary: %w: build it with \"make build\", or name it with -isergate", err)
	}
	if o.Profile != "" {
		if err := os.MkdirAll(o.Profile, 0o755); err != nil {
			return nil, err
		}
	}
	dir, err := filepath.Abs(cmp.Or(o.Dir, os.TempDir()))
	if err != nil {
		return nil, err
	}
	r := &Report{Machine: machine(dir), Options: o}
	r.Machine.Isergate = output(o.Isergate, "version")
	if hasEngine(o.Fio, "libiscsi") {
		r.Machine.Fio = output(o.Fio, "--version")
	} else {
		o.Fio = ""
	}
	if err := r.resume(); err != nil {
		return nil, err
	}
	h := &harness{o: o, began: time.Now(), cases: cases, report: r, dir: dir, hasCeph: sync.OnceValue(func() bool { return hasEngine(o.Fio, "rbd") && canRunCeph() })}
	for _, part := range []struct {
		due bool
		run func(*harness, context.Context) error
	}{{o.Parts.Steady, (*harness).steady}, {o.Parts.Aged && r.Aged == nil, (*harness).aged}, {o.Parts.Fleet && r.Fleet == nil, (*harness).fleet},
		{o.Parts.Adapter, (*harness).adapter}} {
		if !part.due {
			continue
		}
		if err := h.within("isb-", func(own *harness) error { return part.run(own, ctx) }); err != nil {
			return r, err
		}
		if err := h.save(); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// within runs a stage in a new directory, and then removes its processes and files. The prefix
// must be short, because the path of the API's socket is limited.
func (h *harness) within(prefix string, stage func(*harness) error) (err error) {
	own := *h
	if own.dir, err = os.MkdirTemp(h.dir, prefix); err != nil {
		return err
	}
	own.launcher, own.cleanup = newLauncher(), nil
	err = stage(&own)
	own.launcher.close()
	for _, f := range own.cleanup {
		f()
	}
	return errors.Join(err, os.RemoveAll(own.dir))
}

func (h *harness) say(format string, args ...any) {
	if h.o.Progress != nil {
		fmt.Fprintf(h.o.Progress, "%4.0fs %s\n", time.Since(h.began).Seconds(), fmt.Sprintf(format, args...))
	}
}

// note adds a line to the report, once.
func (h *harness) note(text string) {
	if !slices.Contains(h.report.Notes, text) {
		h.report.Notes = append(h.report.Notes, text)
		h.say("%s", text)
	}
}
