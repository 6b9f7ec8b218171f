// Command isergate is the gateway and its command line.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/ioflusher"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		if err := ioflusher.Become(); err != nil {
			fmt.Fprintln(os.Stderr, "warning:", err)
		}
	}
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

// run executes one command line and returns the exit code.
func run(args []string, stdout, stderr io.Writer) int {
	// The first signal ends what is under way in good order, the second one the process.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		<-signals
		cancel()
		<-signals
		os.Exit(exitFailed)
	}()

	c := &cli{stdout: stdout, stderr: stderr}
	root := c.command()
	args = joinWait(root, args)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	var failed failure
	if !errors.As(err, &failed) { // cobra refused the command line
		called := root
		if found, _, err := root.Find(args); err == nil {
			called = found
		}
		if asksForJSON(args) {
			c.output = "json"
		}
		c.complain(api.Errorf(api.CodeInvalid, "%s: see \"%s --help\"", refusal(err), called.CommandPath()))
		return exitUsage
	}
	if errors.Is(failed, context.Canceled) && ctx.Err() != nil {
		if err = errors.New("interrupted"); errors.Is(failed, api.ErrOutcomeUnknown) {
			err = fmt.Errorf("%w; %w", err, api.ErrOutcomeUnknown)
		}
		c.complain(err)
		return exitFailed
	}
	c.complain(failed.error)
	if api.CodeOf(failed.error) == api.CodeInvalid {
		return exitUsage
	}
	return exitFailed
}

// failure marks an error of a command that was understood and did not succeed.
type failure struct{ error }

// Unwrap returns the error itself.
func (f failure) Unwrap() error { return f.error }

// cli is one run of the program.
type cli struct {
	stdout, stderr io.Writer

	api       string
	nameOf    func(node string) string // set while a command talks to a gateway
	apiGiven  func() bool              // by a flag or the environment
	toService func() bool              // see packaged
	inspects  bool                     // the command changes nothing
	tokenFile string
	caFile    string
	output    string
	details   bool          // see withDetails
	waitLimit time.Duration // see waitFlag

	mu        sync.Mutex // guards lineShown and writes to stderr
	lineShown bool       // the terminal shows an updating line

	explainsQuorum bool // the output says that there is no quorum, so no warning has to
}

// does makes a command's function of f.
func (c *cli) does(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if c.output != "table" && c.output != "json" {
			return fmt.Errorf("--output %s: use table or json", c.output)
		}
		if err := c.limitWait(cmd.Context(), func(ctx context.Context) error { return f(ctx, args) }); err != nil {
			return failure{err}
		}
		return nil
	}
}

// asks makes a command's function of f, which talks to a node.
func (c *cli) asks(f func(ctx context.Context, node *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return c.does(func(ctx context.Context, args []string) error {
		node, err := c.connect()
		if err != nil {
			return err
		}
		defer node.Close()
		c.nameOf = nodeNames(ctx, node)
		err = f(ctx, node, args)
		if node.Stale() && !c.explainsQuorum && (err == nil || api.CodeOf(err) == api.CodeNotFound) {
			c.warn(`no quorum: this answer may be out of date; see "isergate cluster list"`)
		}
		if lacksRoute(err) {
			return fmt.Errorf("the gateway runs an older release (%w): restart it with the new binary", err)
		}
		return err
	})
}

// lacksRoute reports whether the gateway is too old for a request. Release 0.1.0 sends no reasons.
func lacksRoute(err error) bool {
	return api.CodeOf(err) == api.CodeNotFound && (api.ReasonOf(err) == api.ReasonRouteNotFound || strings.HasPrefix(err.Error(), "no such call"))
}

// showsNamed makes a command's function that prints the reply to one request about its argument.
func showsNamed[T any](c *cli, ask func(*api.Client, context.Context, string) (T, error), table func(io.Writer, T)) func(*cobra.Command, []string) error {
	return c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		reply, err := ask(node, ctx, cmp.Or(args...))
		if err != nil {
			return err
		}
		return c.print(reply, func(w io.Writer) { table(w, reply) })
	})
}

// shows is showsNamed for a command without arguments.
func shows[T any](c *cli, ask func(*api.Client, context.Context) (T, error), table func(io.Writer, T)) func(*cobra.Command, []string) error {
	return showsNamed(c, func(node *api.Client, ctx context.Context, _ string) (T, error) { return ask(node, ctx) }, table)
}

// acts makes a command's function that sends one request about its argument, which done formats.
func (c *cli) acts(do func(*api.Client, context.Context, string) error, done string) func(*cobra.Command, []string) error {
	return c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := do(node, ctx, args[0]); err != nil {
			return err
		}
		return c.done(done, args[0])
	})
}

// connect makes the client that the flags and the environment describe.
func (c *cli) connect() (*api.Client, error) {
	token := []byte(os.Getenv("ISERGATE_TOKEN"))
	if c.tokenFile != "" {
		text, err := textfile.Read(c.tokenFile)
		if err != nil {
			return nil, api.Errorf(api.CodeInvalid, "--token-file: %w", err)
		}
		token = text
	}
	return c.newClient(c.address(), api.ClientOptions{Token: cleanToken(token), CAFile: cmp.Or(c.caFile, os.Getenv("ISERGATE_API_CA"))})
}

// command is the whole command line.
func (c *cli) command() *cobra.Command {
	root := &cobra.Command{
		Use:              "isergate",
		Short:            "A storage gateway: iSCSI and iSER LUNs from a crash-safe write-back cache backed by an S3 bucket",
		Version:          programVersion(),
		SilenceErrors:    true,
		SilenceUsage:     true,
		PersistentPreRun: c.noteCommand,
	}
	root.SetVersionTemplate("isergate {{.Version}}\n")
	address := cmp.Or(os.Getenv("ISERGATE_API"), defaultAPI)
	flags := root.PersistentFlags()
	flags.StringVar(&c.api, "api", address, "address of the gateway's API: unix:PATH or https://HOST:PORT (environment: ISERGATE_API)")
	c.apiGiven = func() bool { return flags.Changed("api") || os.Getenv("ISERGATE_API") != "" }
	flags.StringVar(&c.tokenFile, "token-file", "", "file with the API's token, for https (environment: ISERGATE_TOKEN)")
	flags.StringVar(&c.caFile, "api-ca", "", "file with certificates to trust, for https (environment: ISERGATE_API_CA)")
	flags.StringVarP(&c.output, "output", "o", "table", "table or json; with json, errors and warnings on standard error are JSON too")
	root.AddCommand(
		c.serve(), c.status(), c.volume(), c.target(), c.lun(), c.acl(), c.session(), c.events(), c.bucket(), c.drain(), c.cluster(), c.devCluster(), c.dashboard(), c.bench(), c.decode(), c.version(),
	)
	root.AddCommand(c.initNode(), c.config(), c.doctor(), c.token(), c.audit(), c.operations(), c.job(), c.upgrade(), c.key(), c.snapshot(), c.cost())
	root.AddCommand(c.problem(), c.webhook(), c.supportBundle(), c.mirror(), c.recovery(), c.standby())
	root.AddCommand(c.host(), c.demo())
	root.Long = "isergate serves disks to hosts over iSCSI and iSER, and keeps their data in an S3 bucket.\n\n" + dailyHelp(root) + `
"isergate serve" runs the gateway; the other commands talk to a running one: the one that
--api names, else one that runs in ./isergate-data, else the installed service, else a demo.`
	c.completions(root)
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" {
			cmd.Args, cmd.RunE = nil, onlyGroup
		}
	}
	c.applyConventions(root)
	hideSuperseded(root)
	addExamples(root)
	return root
}

// group is a command that only has commands below it.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	g := &cobra.Command{Use: use, Short: short, RunE: onlyGroup}
	g.AddCommand(commands...)
	return g
}

// onlyGroup refuses to run a command that only has commands below it.
func onlyGroup(cmd *cobra.Command, args []string) error {
	var names []string
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			names = append(names, sub.Name())
		}
	}
	if len(args) > 0 {
		return fmt.Errorf("unknown command %q: %s takes %s", args[0], cmd.CommandPath(), strings.Join(names, ", "))
	}
	return fmt.Errorf("%s takes one of %s", cmd.CommandPath(), strings.Join(names, ", "))
}
