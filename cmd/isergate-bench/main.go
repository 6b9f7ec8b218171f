package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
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
	if len(os.Args) != 3 || os.Args[1] != standInArg {
		return
	}
	expected, err := strconv.Atoi(os.Args[2])
	if err == nil {
		err = serveStandIn(expected)
	}
	fmt.Fprintln(os.Stderr, "S3 stand-in:", err)
	os.Exit(1)
}

// errUsage: the command line is wrong, which was said.
var errUsage = errors.New("wrong command line")

// command is the program behind its flags.
func command(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	o := Options{Progress: stderr}
	size, journal, memory := units.Size(0), 384*units.MiB, units.GiB
	var quick bool
	var parts string
	var jsonFile, markdownFile, figuresDir string
	flags := flag.NewFlagSet("isergate-bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&o.Isergate, "isergate", "bin/isergate", "the `binary` to measure")
	flags.StringVar(&o.Against, "against", "", "the `binary` of the last release")
	flags.StringVar(&o.Fio, "fio", "fio", "a fio `binary` with the libiscsi and rbd engines")
	flags.StringVar(&o.Dir, "dir", "", "`directory` for the data, about 30 times the journal (default $TMPDIR)")
	flags.IntVar(&o.Rounds, "rounds", 1, "rounds; figures are their median and range")
	flags.DurationVar(&o.Time, "time", 5*time.Second, "the least time that a steady rate covers; a workload runs for at most 12 times as long; the adapter part's default is 1s")
	flags.Float64Var(&o.StolenPercent, "stolen", defaultStolenPercent, "repeat a sample if the hypervisor took more than this `percentage` of the CPU time, or twice as much with large blocks")
	flags.TextVar(&journal, "journal", journal, "`bytes` of isergate's journal; all other sizes scale with it")
	flags.TextVar(&size, "size", size, "`bytes` of the data volume; 0 means three times the journal")
	flags.TextVar(&memory, "memory", memory, "`bytes` of a node's memory in the adapter part; its data scales with it")
	flags.IntVar(&o.Volumes, "volumes", 1000, "`number` of volumes in the fleet part")
	flags.DurationVar(&o.Lease, "lease", 0, "cluster.lease of the nodes (default: what isergate init writes)")
	flags.BoolVar(&quick, "quick", false, "change the defaults to -rounds 1 -time 2s -journal 256MiB -volumes 20")
	flags.StringVar(&o.Cases, "cases", "", "a regular `expression` that selects among the workloads "+strings.Join(workloadKeys(), ", ")+"; in the adapter part, "+strings.Join(adapterKeys(), ", "))
	flags.StringVar(&o.Targets, "targets", "", "run -cases, or else their usual workloads, on this `list` of "+strings.Join(targetNames(), ", ")+"; in the adapter part, of "+strings.Join(adapterTargets, ", "))
	flags.StringVar(&parts, "parts", "steady", "`list` of steady (I/O and failovers on aged data), aged (fragmented volumes) and fleet (failover of many volumes); or adapter alone (iSER on a stand-in for an RDMA adapter; needs verbs builds)")
	flags.StringVar(&o.Profile, "profile", "", "run each workload once more, untimed, and write CPU profiles of the gateways to this `directory`, as WORKLOAD.TARGET.NODE.cpu")
	flags.StringVar(&jsonFile, "json", "", "write the report as JSON to this `file`, - for standard output")
	flags.StringVar(&markdownFile, "markdown", "", "write the tables to this `file`, - for standard output; in an existing file, replace the text between their marks")
	flags.StringVar(&figuresDir, "figures", "", "rewrite the figures of "+performancePage+" and "+readmePage+"; save each result in this `directory`, and measure only what it lacks")
	flags.BoolVar(&o.Again, "again", false, "with -figures, discard the saved results of the selected parts, cases and targets")
	flags.DurationVar(&o.Time, "tier-time", o.Time, "the same as -time")
	flags.TextVar(&size, "tier-size", size, "the same as -size")
	flags.String("destage", "", "has no effect")
	flags.String("dirty", "", "has no effect")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return err
		}
		return errUsage
	}
	if quick {
		o.Rounds, o.Time, journal, o.Volumes = 1, 2*time.Second, 256*units.MiB, 20
	}
	partsErr := o.Parts.parse(parts)
	if o.Parts.Adapter {
		o.Time = time.Second
	}
	_ = flags.Parse(args) // given flags win, and have been checked
	if o.Parts.Adapter {
		o.Memory = int64(memory)
	}
	o.Size, o.Journal = int64(cmp.Or(size, 3*journal)), int64(journal)
	if err := errors.Join(o.validate(), partsErr, extra(flags.Args())); err != nil {
		fmt.Fprintln(stderr, err)
		return errUsage
	}
	if figuresDir != "" {
		if quick || jsonFile != "" || markdownFile != "" {
			fmt.Fprintln(stderr, "-figures publishes full runs in its own files: leave out -quick, -json and -markdown")
			return errUsage
		}
		if !o.canAge() {
			fmt.Fprintln(stderr, "-figures publishes only aged data: -size must be at least twice -journal")
			return errUsage
		}
		return figures(ctx, figuresDir, o, stdout)
	}
	report, err := run(ctx, o)
	if report == nil {
		return err
	}
	if err != nil && markdownFile != "-" {
		markdownFile = "" // a page keeps its complete tables
	}
	return errors.Join(err, writeReport(report, jsonFile, markdownFile, stdout))
}

func writeReport(report *Report, jsonFile, markdownFile string, stdout io.Writer) error {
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
		if _, err := os.Stat(markdownFile); err == nil && markdownFile != "-" {
			return replaceInFile(markdownFile, report.sections()...)
		}
		return write(markdownFile, report.markdown(), stdout)
	}
	return nil
}

// parse reads names of parts, separated by commas.
func (p *Parts) parse(text string) error {
	for name := range strings.SplitSeq(text, ",") {
		switch name {
		case "steady":
			p.Steady = true
		case "fleet":
			p.Fleet = true
		case "aged":
			p.Aged = true
		case "adapter":
			p.Adapter = true
		default:
			return fmt.Errorf("-parts %s: %q is none of steady, fleet, aged and adapter", text, name)
		}
	}
	if p.Adapter && *p != (Parts{Adapter: true}) {
		return fmt.Errorf("-parts %s: adapter measures another build, so run it alone", text)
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
	if !(o.StolenPercent >= 0 && o.StolenPercent <= 100) {
		errs = append(errs, fmt.Errorf("-stolen %v is outside 0 to 100", o.StolenPercent))
	}
	if o.Size < 16<<20 || o.Size%(8<<20) != 0 {
		errs = append(errs, errors.New("-size must be a multiple of 8 MiB, at least 16 MiB"))
	}
	if o.Volumes < 4 || o.Volumes > 4096 {
		errs = append(errs, fmt.Errorf("-volumes %d is outside 4 to 4096", o.Volumes))
	}
	if o.Journal < minJournal || o.Journal%minJournal != 0 {
		errs = append(errs, errors.New("-journal must be a multiple of 128 MiB"))
	}
	keys, targets := workloadKeys(), targetNames()
	if o.Parts.Adapter {
		keys, targets = adapterKeys(), adapterTargets
		if o.Memory < minMemory || o.Memory > maxMemory || o.Memory%(64<<20) != 0 {
			errs = append(errs, errors.New("-memory must be a multiple of 64 MiB, from 512 MiB to 16 GiB"))
		}
	}
	if cases, err := regexp.Compile(o.Cases); err != nil || !slices.ContainsFunc(keys, cases.MatchString) {
		errs = append(errs, fmt.Errorf("-cases %q matches none of %s", o.Cases, strings.Join(keys, ", ")))
	}
	for _, name := range o.selectedTargets(nil) {
		if !slices.Contains(targets, name) {
			errs = append(errs, fmt.Errorf("-targets: %q is none of %s", name, strings.Join(targets, ", ")))
		}
	}
	return errors.Join(errs...)
}

func workloadKeys() (keys []string) {
	for _, w := range workloads {
		if w.key != "" {
			keys = append(keys, w.key)
		}
	}
	return keys
}

func targetNames() (names []string) {
	for _, t := range allTargets() {
		names = append(names, t.name)
	}
	return names
}
