package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/verbs"
)

// benchInitiator is the name that bench logs in with.
const benchInitiator = "iqn.2026-11.io.isergate:bench"

const benchHelp = `Benchmark a logical unit of any iSCSI or iSER target. URL is one of
  iscsi://[USER:SECRET@]HOST[:PORT]/TARGET[/LUN][?OPTION=VALUE&...]   iSCSI over TCP
  iser://[USER:SECRET@]HOST[:PORT]/TARGET[/LUN][?OPTION=VALUE&...]    iSER over an RDMA adapter or software iWARP
with port 3260 and LUN 0 unless they are given. Options of both are initial-r2t and immediate-data (yes or no), first-burst
and max-burst (bytes); of iscsi digests (none, prefer, required); of iser crc (on, off), mpa (1, 2), peer-to-peer and
hello (yes, no), login (message, stream) and delay (such as 500ms, before the first message). In a cluster any node's
portal works: the benchmark logs in at the volume's owner and sends the load there, so it does not measure forwarding.

iSER uses an RDMA adapter if the target can be reached through one, and otherwise software iWARP. The option provider
(verbs, iwarp) forces the choice. crc, mpa, peer-to-peer and login=stream select software iWARP.

--rw is one of
  read, write          one sequential stream, shared by all operations in flight
  randread, randwrite  random offsets
  randrw               random offsets, 70 % reads
  verify               fills the range with self-identifying blocks, then writes and reads random
                       runs of up to --bs bytes and checks each read, then reads and checks the whole
                       range (--size, 256MiB if it is not given): a block that is lost, corrupt or in the
                       wrong place ends the run with exit code 1

A unit that has a partition table, a file system or similar data is not written to without --force.

CHAP credentials are in the URL, where other users of the machine may see them, or in environment variables, those of
libiscsi: LIBISCSI_CHAP_USERNAME, LIBISCSI_CHAP_PASSWORD and, for mutual CHAP, LIBISCSI_CHAP_TARGET_USERNAME,
LIBISCSI_CHAP_TARGET_PASSWORD.

Commands that return BUSY are retried. An operation still in flight 10 s after --time is abandoned; the
login and the check for existing data may take 30 s each. A series of 100 consecutive failures, with a
check condition or any other status but BUSY, ends the run.

Exit code 0: no operation failed. 1: an operation failed or was abandoned, none completed, a block is lost or corrupt,
the run was interrupted, or it could not begin (no connection, the login refused, no such LUN, a file system on it).
2: the command line or the URL is invalid, or does not fit the unit. The result is printed with 0, and with 1
if the run had begun.

With --output json the result is one object. Times are nanoseconds, sizes bytes, MB 10^6 bytes; fields may be
added, but are never removed or changed:
  url, transport (tcp or iser), crc (true if CRCs were asked for), rw, block_size, depth, sessions, offset, size, seed
  provider (only with iser: verbs or iwarp), device and link (only with verbs)
  served_at (only if the run ended at another portal than that of the URL)
  operations, bytes, flushes, errors, first_error (only if there was one), unfinished (abandoned), busy (BUSY responses)
  elapsed_ns, iops, mb_per_s, latency {min_ns, mean_ns, p50_ns, p90_ns, p99_ns, p999_ns, max_ns}
  cpu_ns, cpu_ns_per_op: of this process, user and system
  verify (only with verify) {blocks_filled, writes, reads, checks, blocks_checked, complete, violations,
    details (only if there are violations)}`

// benchFlags are the flags of bench.
type benchFlags struct {
	rw             string
	block          units.Size
	depth          int
	sessions       int
	length         time.Duration
	offset, extent cli.SizeFlag
	seed           uint64
	fua, force     bool
	crc            string
	initiator      string
}

func BenchCommand(c *cli.Env) *cobra.Command {
	f := benchFlags{block: 4 * units.KiB}
	cmd := &cobra.Command{
		Use: "bench URL", Short: "Benchmark or verify a logical unit over iSCSI or iSER", Long: benchHelp, Args: cobra.ExactArgs(1),
		Example: `  isergate bench iscsi://127.0.0.1:3260/iqn.2026-11.io.isergate:demo/0 --rw randread --bs 4KiB --depth 32
  isergate bench iser://127.0.0.1:3260/iqn.2026-11.io.isergate:demo/0 --rw verify --time 1m --output json`,
	}
	var patterns []string
	for _, p := range bench.Patterns {
		patterns = append(patterns, string(p))
	}
	flags := cmd.Flags()
	flags.StringVar(&f.rw, "rw", string(bench.RandRead), "read, write, randread, randwrite, randrw or verify")
	flags.Var(&f.block, "bs", "bytes per operation; with verify, the maximum")
	flags.IntVar(&f.depth, "depth", 16, "operations in flight in each session")
	flags.IntVar(&f.sessions, "sessions", 1, "number of sessions, each with its own connection")
	flags.Var(cli.NewDuration(&f.length, 10*time.Second), "time", "duration of the run")
	flags.Var(&f.offset, "offset", "start of the range (default 0)")
	flags.Var(&f.extent, "size", "length of the range (default: to the end; with verify at most 256MiB)")
	flags.Uint64Var(&f.seed, "seed", 0, "seed for offsets and data (default: a random one, which is printed)")
	flags.BoolVar(&f.fua, "fua", false, "set FUA on writes, so that they complete at the volume's flush level")
	flags.BoolVar(&f.force, "force", false, "overwrite an existing partition table or file system")
	flags.StringVar(&f.crc, "crc", "", "on or off: CRC32C of all traffic; header and data digests with iscsi (default off), MPA CRC with iser (default on; always on if the target requires it)")
	flags.StringVar(&f.initiator, "initiator", benchInitiator, "initiator name to log in with")
	for name, words := range map[string][]string{"rw": patterns, "crc": {"on", "off"}} {
		if err := cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)); err != nil {
			panic(err) // the flags are defined above
		}
	}
	cmd.RunE = c.Does(func(ctx context.Context, args []string) error {
		if !flags.Changed("seed") {
			f.seed = rand.Uint64() >> 11 // programs read JSON numbers as floating point
		}
		if !slices.Contains(patterns, f.rw) {
			return api.Errorf(api.CodeInvalid, "--rw %s: use one of %v", f.rw, patterns)
		}
		if f.depth < 1 || f.sessions < 1 {
			return api.Errorf(api.CodeInvalid, "--depth %d --sessions %d: both must be at least 1", f.depth, f.sessions)
		}
		if f.block <= 0 {
			return api.Errorf(api.CodeInvalid, "--bs %v: use a size above 0", f.block)
		}
		if f.fua && !bench.Pattern(f.rw).Writes() {
			return api.Errorf(api.CodeInvalid, "--fua with --rw %s: FUA applies only to writes", f.rw)
		}
		if f.length <= 0 {
			return api.Errorf(api.CodeInvalid, "--time %v: use a time above 0", f.length)
		}
		return runBench(ctx, c, args[0], f)
	})
	return cmd
}

// benchResult is what bench prints.
type benchResult struct {
	URL       string `json:"url"`
	Transport string `json:"transport"`
	CRC       bool   `json:"crc"`
	Provider  string `json:"provider,omitempty"`
	Device    string `json:"device,omitempty"`
	Link      string `json:"link,omitempty"`
	ServedAt  string `json:"served_at,omitempty"`
	*bench.Result
}

func runBench(ctx context.Context, c *cli.Env, address string, f benchFlags) error {
	o, lun, crc, err := benchTarget(address, f)
	if err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	result := benchResult{URL: fmt.Sprintf("iscsi://%s/%s/%d", o.Portal, o.TargetName, lun), Transport: string(bench.TCP), CRC: crc}
	if o.ISER != nil {
		result.URL, result.Transport = fmt.Sprintf("iser://%s/%s/%d", o.Portal, o.TargetName, lun), string(bench.ISER)
		if err := chooseProvider(ctx, c, &o, &result); err != nil {
			return err
		}
	}
	if _, query, ok := strings.Cut(address, "?"); ok && query != "" {
		result.URL += "?" + query // options, of which none is secret
	}
	var unit atomic.Pointer[initiator.LUN]
	open := func(ctx context.Context) (*bench.Opened, error) {
		opened, err := bench.OpenLUN(o, lun)(ctx)
		if err == nil {
			l, _ := opened.Unit.(*initiator.LUN)
			unit.Store(l)
		}
		return opened, err
	}
	result.Result, err = bench.Run(ctx, bench.Options{
		Pattern: bench.Pattern(f.rw), BlockSize: int(f.block), Depth: f.depth, Sessions: f.sessions, Duration: f.length,
		Offset: uint64(f.offset.Size), Size: uint64(f.extent.Size), FUA: f.fua, Seed: f.seed, Force: f.force,
		Open: open, Progress: benchLine(c),
	})
	c.ShowLine("")
	if err != nil {
		if ctx.Err() != nil && isBusy(err) {
			return fmt.Errorf("%s: interrupted while the target answered BUSY", result.URL)
		}
		return benchError(result.URL, lun, f, err)
	}
	if l := unit.Load(); l != nil && l.Portal() != o.Portal {
		result.ServedAt = l.Portal()
	}
	if err := c.Print(result, func(w io.Writer) { printBench(w, result) }); err != nil {
		return err
	}
	return verdict(ctx, result.Result, lun)
}

// benchTarget returns what to log in to, its unit, and whether CRCs are asked for.
func benchTarget(address string, f benchFlags) (o initiator.Options, lun uint16, crc bool, err error) {
	isISER := strings.HasPrefix(address, "iser:")
	switch f.crc {
	case "":
	case "on", "off":
		option := "crc=" + f.crc
		if !isISER {
			option = map[string]string{"on": "digests=required", "off": "digests=none"}[f.crc]
		}
		name, _, _ := strings.Cut(option, "=")
		if u, err := url.Parse(address); err == nil && u.Query().Has(name) {
			return o, 0, false, fmt.Errorf("--crc %s and %s=%s in the URL: use one of them", f.crc, name, u.Query().Get(name))
		}
		separator := "?"
		if strings.Contains(address, "?") {
			separator = "&"
		}
		address += separator + option
	default:
		return o, 0, false, fmt.Errorf("--crc %s: use on or off", f.crc)
	}
	if o, lun, err = initiator.ParseURL(address); err != nil {
		return o, 0, false, err
	}
	crc = o.DataDigest != initiator.DigestNone
	if isISER {
		u, err := url.Parse(address)
		crc = err == nil && u.Query().Get("crc") != "off"
	}
	chap, err := benchCHAP(o.CHAP)
	if err != nil {
		return o, 0, false, err
	}
	o.InitiatorName, o.QueueDepth, o.CHAP = f.initiator, f.depth, chap
	checked := o // not with the defaults of one session: each has an ISID of its own
	checked.EnsureDefaults()
	return o, lun, crc, checked.Validate()
}

// benchCHAP returns the credentials of the URL and the environment, nil if there are none.
func benchCHAP(given *initiator.CHAP) (*initiator.CHAP, error) {
	chap := &initiator.CHAP{
		User: os.Getenv("LIBISCSI_CHAP_USERNAME"), Secret: os.Getenv("LIBISCSI_CHAP_PASSWORD"),
		TargetUser: os.Getenv("LIBISCSI_CHAP_TARGET_USERNAME"), TargetSecret: os.Getenv("LIBISCSI_CHAP_TARGET_PASSWORD"),
	}
	if given != nil {
		chap.User, chap.Secret = given.User, given.Secret
	}
	if (chap.User == "") != (chap.Secret == "") {
		return nil, errors.New("set both LIBISCSI_CHAP_USERNAME and LIBISCSI_CHAP_PASSWORD, or neither")
	}
	if (chap.TargetUser == "") != (chap.TargetSecret == "") {
		return nil, errors.New("set both LIBISCSI_CHAP_TARGET_USERNAME and LIBISCSI_CHAP_TARGET_PASSWORD, or neither")
	}
	if chap.User == "" {
		return nil, nil
	}
	return chap, nil
}

// Login statuses (RFC 7143, 11.13.5) that a person can do something about.
const (
	loginInitiatorError   = 0x0200
	loginNotAuthenticated = 0x0201
	loginForbidden        = 0x0202
	loginNotFound         = 0x0203
	loginOutOfResources   = 0x0302
)

// noUnit is the additional sense code of LOGICAL UNIT NOT SUPPORTED.
const noUnit = 0x25

// benchError says what to do about an error of a run that measured nothing.
func benchError(address string, lun uint16, f benchFlags, err error) error {
	if errors.Is(err, bench.ErrOptions) {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	if errors.Is(err, bench.ErrOverdue) {
		return fmt.Errorf("%s: %s", address, strings.TrimPrefix(err.Error(), "bench: "))
	}
	if errors.Is(err, bench.ErrInUse) {
		return fmt.Errorf("%s: %w: use --force to overwrite it", address, err)
	}
	if _, low := errors.AsType[*verbs.MemlockError](err); low {
		return fmt.Errorf("%s: %w; without root, lower --depth, --bs or --sessions, or use software iWARP (provider=iwarp in the URL)", address, err)
	}
	var refused *initiator.LoginError
	if errors.As(err, &refused) {
		switch uint16(refused.Status) {
		case loginInitiatorError:
			return fmt.Errorf("%s: %w: is the initiator's name right, and does the portal serve more than iSER (else use iser://)? The target's log has the reason", address, err)
		case loginOutOfResources:
			return fmt.Errorf("%s: %w: the target has no room for the session: close other sessions, lower --depth or --sessions, or give it more memory (isergate: iser.memory)", address, err)
		case loginNotAuthenticated:
			return fmt.Errorf("%s: %w: CHAP credentials are missing or wrong, or the target asks for none: \"isergate target show\" shows which entries use CHAP", address, err)
		case loginForbidden:
			return fmt.Errorf(`%s: %w: initiator %s may not log in: see "isergate acl add", or use --initiator`, address, err, f.initiator)
		case loginNotFound:
			return fmt.Errorf(`%s: %w: see "isergate target list" and "isergate target show"`, address, err)
		}
	}
	if strings.HasPrefix(address, "iser:") && (errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF)) && !errors.Is(err, initiator.ErrConnection) {
		return fmt.Errorf("%s: %w: the portal may not serve software iWARP: use iscsi://, or an RDMA adapter", address, err)
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("%s: %w: check that the gateway is running and that this is a portal's port", address, err)
	}
	return fmt.Errorf("%s: %w%s", address, err, unitHint(lun, err))
}

// unitHint says what to do about the sense data of a unit that is missing or not ready.
func unitHint(lun uint16, err error) string {
	var status *initiator.StatusError
	switch {
	case !errors.As(err, &status) || status.Status != initiator.CheckCondition:
	case status.Sense.Is(initiator.KeyIllegalRequest, noUnit, 0):
		return fmt.Sprintf(`: the target has no LUN %d: see "isergate target list"`, lun)
	case status.Sense.Key == initiator.KeyNotReady:
		return fmt.Sprintf(`: LUN %d is not ready: see "isergate volume list"`, lun)
	}
	return ""
}

func isBusy(err error) bool {
	var status *initiator.StatusError
	return errors.As(err, &status) && (status.Status == initiator.Busy || status.Status == initiator.TaskSetFull)
}

// verdict is the error of a run whose result was printed.
func verdict(ctx context.Context, r *bench.Result, lun uint16) error {
	if v := r.Verification; v != nil && v.Violations > 0 {
		errs := []error{fmt.Errorf("lost or corrupt: %s", units.Count(v.Violations, "block"))}
		for _, d := range v.Details {
			errs = append(errs, errors.New(d))
		}
		if strings.Contains(errors.Join(errs...).Error(), oracle.Foreign.String()) {
			errs = append(errs, errors.New("a foreign block was written by another initiator or run: check that nothing else uses the LUN"))
		}
		return errors.Join(errs...)
	}
	busy := ""
	if r.Busy > 0 {
		busy = fmt.Sprintf("; the target answered BUSY %s", units.Count(r.Busy, "time"))
	}
	switch {
	case r.Permanent != nil:
		return fmt.Errorf("the run ended early, because the target refused %d operations in a row: %d of %s failed, the last with: %w%s", bench.PermanentErrors, r.Errors, units.Count(r.Operations+r.Errors, "operation"), r.Permanent, unitHint(lun, r.Permanent))
	case r.Errors > 0:
		return fmt.Errorf("%d of %s failed, the first with: %s%s", r.Errors, units.Count(r.Operations+r.Errors, "operation"), r.FirstError, busy)
	case ctx.Err() != nil:
		return ctx.Err()
	case r.Unfinished > 0:
		return fmt.Errorf("%s did not complete within %v after --time%s", units.Count(r.Unfinished, "operation"), bench.DefaultGrace, busy)
	case r.Operations == 0:
		return fmt.Errorf("no operation completed: --time is too short%s", busy)
	}
	return nil
}

func printBench(w io.Writer, r benchResult) {
	crc := "off"
	if r.CRC {
		crc = "on"
	}
	view.Row(w, "TARGET", r.URL)
	if r.ServedAt != "" {
		view.Row(w, "SERVED AT", r.ServedAt)
	}
	sessions := ""
	if r.Sessions > 1 {
		sessions = fmt.Sprintf(" in each of %d sessions", r.Sessions)
	}
	view.Row(w, "LOAD", fmt.Sprintf("%s of %s, %d in flight%s, %s at offset %s", r.Pattern, view.Size(int64(r.BlockSize)), r.Depth, sessions, view.Size(int64(r.Size)), view.Size(int64(r.Offset))))
	view.Row(w, "RUN", fmt.Sprintf("%.1f s over %s, CRC %s, seed %d", r.Elapsed.Seconds(), r.Transport, crc, r.Seed))
	if r.Provider != "" {
		view.Row(w, "PROVIDER", view.RDMAPath(r.Provider, r.Device, r.Link))
	}
	view.Row(w, "IOPS", fmt.Sprintf("%.0f", r.IOPS))
	view.Row(w, "THROUGHPUT", fmt.Sprintf("%.1f MB/s", r.MBps))
	l := r.Latency
	view.Row(w, "LATENCY", fmt.Sprintf("p50 %v  p90 %v  p99 %v  p99.9 %v  max %v", brief(l.P50), brief(l.P90), brief(l.P99), brief(l.P999), brief(l.Max)))
	view.Row(w, "CPU", fmt.Sprintf("%v per operation in this process", brief(time.Duration(r.CPUPerOp))))
	view.Row(w, "ERRORS", r.Errors)
	if r.Unfinished > 0 {
		view.Row(w, "UNFINISHED", units.Count(r.Unfinished, "operation")+", abandoned")
	}
	if r.Busy > 0 {
		view.Row(w, "BUSY", "the target answered BUSY "+units.Count(r.Busy, "time"))
	}
	if v := r.Verification; v != nil {
		view.Row(w, "VERIFIED", fmt.Sprintf("%s filled, %s, %s checked, whole range checked %s", units.Count(v.BlocksFilled, "block"), units.Count(v.Writes, "write"), units.Count(v.Reads, "read"), units.Count(v.Checks, "time")))
		found := units.Count(v.Violations, "block") + " lost or corrupt"
		if !v.Complete && v.Violations == 0 {
			found += "; not finished"
		}
		view.Row(w, "FOUND", found)
	}
}

// brief rounds a duration to three digits.
func brief(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit)
}

// benchLine returns a function that shows, on a terminal only, the rates since its last call.
func benchLine(c *cli.Env) func(bench.Progress) {
	var last bench.Progress
	return func(p bench.Progress) {
		seconds := (p.Elapsed - last.Elapsed).Seconds()
		if seconds <= 0 {
			return
		}
		busy := ""
		if p.Busy > 0 {
			busy = "  BUSY " + units.Count(p.Busy, "time")
		}
		c.ShowLine(fmt.Sprintf("%3.0f s  %s  %.0f IOPS  %.1f MB/s  %s%s", p.Elapsed.Seconds(), p.Phase,
			float64(p.Operations-last.Operations)/seconds, float64(p.Bytes-last.Bytes)/seconds/1e6, units.Count(p.Errors, "error"), busy))
		last = p
	}
}
