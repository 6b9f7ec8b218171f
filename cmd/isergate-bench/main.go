package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/units"
)

func main() {
	helperMain()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	switch {
	case errors.Is(err, flag.ErrHelp):
	case errors.Is(err, errUsage):
		os.Exit(2)
	case err != nil:
		fmt.Fprintln(os.Stderr, "isergate-bench:", err)
		os.Exit(1)
	}
}

// helperMain does not return in a process that the harness started for something beside itself.
func helperMain() {
	if len(os.Args) != 2 {
		return
	}
	role, known := map[string]func(io.Reader, io.Writer) error{workerArg: worker, streamArg: streamTarget, floorArg: serveFloor, standInArg: serveStandIn}[os.Args[1]]
	if !known {
		return
	}
	if err := role(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// errUsage: the command line is wrong, which was said.
var errUsage = errors.New("wrong command line")

// command is the program behind its flags.
func command(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o := Options{Progress: stderr}
	size, journal, destage := 256*units.MiB, 4*units.GiB, 512*units.MiB
	tierSize, dirty := units.GiB, 8*units.GiB
	var quick bool
	var parts string
	var jsonFile, markdownFile, figuresDir string
	flags := flag.NewFlagSet("isergate-bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&o.Isergate, "isergate", "bin/isergate", "the `binary` to measure")
	flags.StringVar(&o.Against, "against", "", "a second isergate `binary` to compare with, in the cached loads of the tier part")
	flags.StringVar(&o.Dir, "dir", "", "`directory` for the data of all targets, several GiB (default $TMPDIR)")
	flags.IntVar(&o.Rounds, "rounds", 3, "rounds; figures are medians of them")
	flags.DurationVar(&o.Time, "time", 1500*time.Millisecond, "length of one measurement")
	flags.TextVar(&size, "size", size, "`bytes` of a LUN")
	flags.TextVar(&journal, "journal", journal, "`bytes` of isergate's journal")
	flags.TextVar(&destage, "destage", destage, "`bytes` that are destaged and read cold in each round")
	flags.TextVar(&tierSize, "tier-size", tierSize, "`bytes` of a LUN in the tier and writes parts")
	flags.DurationVar(&o.TierTime, "tier-time", 10*time.Second, "length of one measurement in the tier and writes parts")
	flags.TextVar(&dirty, "dirty", dirty, "`bytes` of 4 KiB writes in the journal of the restart part")
	flags.IntVar(&o.Volumes, "volumes", 1000, "`number` of volumes in the fleet part; a fifth are restored, and a tenth boot")
	flags.DurationVar(&o.Lease, "lease", 0, "cluster.lease of the nodes (default: isergate's)")
	flags.BoolVar(&quick, "quick", false, "a run of about two minutes, to see whether anything broke")
	flags.StringVar(&o.Cases, "cases", "", "measure only what matches this regular `expression`, such as \"random read depth=32\"")
	flags.StringVar(&parts, "parts", "tier,busy,writes,cold,restart,targets,store,transports,replicas,mirror,fleet", "`parts` of the run: tier (an S3 server 30 ms away), busy (a small writer beside a bulk writer), writes (their cost, against a minimal target), cold (a sequential reader with an empty cache), restart (after kill -9), targets (isergate and tgt), store (destaging and cold reads), transports (iSER and iSCSI/TCP), replicas (three nodes and one), fleet (many volumes), mirror (its lag and cost), aged (fragmented volumes, in the engine of the source tree)")
	flags.StringVar(&o.Profile, "profile", "", "write CPU and allocation profiles of isergate to this `directory`, one for each load")
	flags.StringVar(&jsonFile, "json", "", "write the report as JSON to this `file`, - for standard output")
	flags.StringVar(&markdownFile, "markdown", "", "write the report for docs/reference/performance.md to this `file`, - for standard output; in a file that exists, the text between each part's begin and end comments is replaced, and parts without them are left out")
	flags.StringVar(&figuresDir, "figures", "", "measure and rewrite the figures of docs/reference/performance.md and README.md; each part's report is saved in this `directory`, and one that is there is used again")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return err
		}
		return errUsage
	}
	if quick {
		given := map[string]bool{}
		flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
		for _, f := range []struct {
			name  string
			apply func()
		}{
			{"rounds", func() { o.Rounds = 1 }}, {"time", func() { o.Time = 300 * time.Millisecond }}, {"size", func() { size = 64 * units.MiB }},
			{"tier-size", func() { tierSize = 64 * units.MiB }}, {"tier-time", func() { o.TierTime = 300 * time.Millisecond }},
			{"volumes", func() { o.Volumes = 20 }}, {"dirty", func() { dirty = 64 * units.MiB }},
			{"journal", func() { journal = 512 * units.MiB }}, {"destage", func() { destage = 192 * units.MiB }},
		} {
			if !given[f.name] {
				f.apply()
			}
		}
	}
	o.TierSize, o.Dirty = int64(tierSize), int64(dirty)
	o.Size, o.Journal, o.Destage = int64(size), int64(journal), int64(destage)
	if err := errors.Join(o.validate(), o.Parts.parse(parts), extra(flags.Args())); err != nil {
		fmt.Fprintln(stderr, err)
		return errUsage
	}
	if figuresDir != "" {
		return figuresCommand(ctx, figuresDir, flags, stdout, stderr)
	}
	report, err := run(ctx, o)
	if err != nil {
		return err
	}
	if jsonFile != "-" && markdownFile != "-" {
		if err := report.text(stdout); err != nil {
			return err
		}
	}
	if jsonFile != "" {
		var b strings.Builder
		if err := report.json(&b); err != nil {
			return err
		}
		if err := write(jsonFile, b.String(), stdout); err != nil {
			return err
		}
	}
	if markdownFile != "" {
		figures := report.markdown()
		if text, err := os.ReadFile(markdownFile); err == nil && markdownFile != "-" {
			if figures, err = report.replaceIn(string(text)); err != nil {
				return fmt.Errorf("%s: %w", markdownFile, err)
			}
		}
		return write(markdownFile, figures, stdout)
	}
	return nil
}

// parse reads names of parts, separated by commas.
func (p *Parts) parse(text string) error {
	for name := range strings.SplitSeq(text, ",") {
		switch name {
		case "tier":
			p.Tier = true
		case "busy":
			p.Busy = true
		case "writes":
			p.Writes = true
		case "cold":
			p.Cold = true
		case "restart":
			p.Restart = true
		case "targets":
			p.Targets = true
		case "store":
			p.Store = true
		case "transports":
			p.Transports = true
		case "replicas":
			p.Replicas = true
		case "mirror":
			p.Mirror = true
		case "fleet":
			p.Fleet = true
		case "aged":
			p.Aged = true
		default:
			return fmt.Errorf("-parts %s: %q is none of tier, busy, writes, cold, restart, targets, store, transports, replicas, fleet, mirror and aged", text, name)
		}
	}
	return nil
}

func extra(args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf("no arguments are expected: %q", args)
}

// write writes text to a file, or to stdout for -.
func write(file, text string, stdout io.Writer) error {
	if file == "-" {
		_, err := io.WriteString(stdout, text)
		return err
	}
	return os.WriteFile(file, []byte(text), 0o644)
}

// validate reports every fault of the options at once.
func (o *Options) validate() error {
	var errs []error
	if o.Rounds < 1 || o.Rounds > 100 {
		errs = append(errs, fmt.Errorf("-rounds %d is outside 1 to 100", o.Rounds))
	}
	if o.Time < 50*time.Millisecond || o.Time > time.Hour {
		errs = append(errs, fmt.Errorf("-time %v is outside 50ms to 1h", o.Time))
	}
	if o.Size < 16<<20 || o.Size%fillBlock != 0 {
		errs = append(errs, fmt.Errorf("-size must be a multiple of %d KiB, at least 16 MiB", fillBlock>>10))
	}
	if o.TierSize < 16<<20 || o.TierSize%(1<<20) != 0 {
		errs = append(errs, errors.New("-tier-size must be a multiple of 1 MiB, at least 16 MiB"))
	}
	if o.Dirty < 16<<20 || o.Dirty%(1<<20) != 0 {
		errs = append(errs, errors.New("-dirty must be a multiple of 1 MiB, at least 16 MiB"))
	}
	if o.TierTime < 50*time.Millisecond || o.TierTime > time.Hour {
		errs = append(errs, fmt.Errorf("-tier-time %v is outside 50ms to 1h", o.TierTime))
	}
	if o.Volumes < 4 || o.Volumes > 4096 {
		errs = append(errs, fmt.Errorf("-volumes %d is outside 4 to 4096", o.Volumes))
	}
	if o.Journal < 256<<20 {
		errs = append(errs, errors.New("-journal is less than 256 MiB"))
	}
	if o.Destage < 3*destageParallel*objectBytes || o.Destage%fillBlock != 0 {
		errs = append(errs, fmt.Errorf("-destage must be a multiple of %d KiB, at least %d MiB", fillBlock>>10, 3*destageParallel*objectBytes>>20))
	}
	return errors.Join(errs...)
}
