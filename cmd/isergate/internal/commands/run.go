package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/interrupt"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

// Run executes one command line and returns the exit code.
func Run(version string, args []string, stdout, stderr io.Writer) int {
	// The first signal ends what is under way in good order, the second one the process.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	go func() {
		<-signals
		cancel()
		interrupt.Raise()
		<-signals
		os.Exit(exitFailed)
	}()

	stdout, stderr = interrupt.Writer(stdout), interrupt.Writer(stderr)
	c := &cli.Env{Stdout: stdout, Stderr: stderr, Release: version}
	root := rootCommand(c)
	args = cli.JoinWait(root, args)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	var failed cli.Failure
	if !errors.As(err, &failed) { // cobra refused the command line
		called := root
		if found, _, err := root.Find(args); err == nil {
			called = found
		}
		if asksForJSON(args) {
			c.Output = "json"
		}
		c.Complain(api.Errorf(api.CodeInvalid, "%s: see \"%s --help\"", refusal(err), called.CommandPath()))
		return exitUsage
	}
	if errors.Is(failed, context.Canceled) && ctx.Err() != nil {
		if err = errors.New("interrupted"); errors.Is(failed, api.ErrOutcomeUnknown) {
			err = fmt.Errorf("%w; %w", err, api.ErrOutcomeUnknown)
		}
		c.Complain(err)
		return exitFailed
	}
	c.Complain(failed.Err)
	if api.CodeOf(failed.Err) == api.CodeInvalid {
		return exitUsage
	}
	return exitFailed
}
