package nodecmd

import (
	"context"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/demo"
	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/gateway/api"
)

func DemoCommand(c *cli.Env) *cobra.Command {
	steps := demo.Steps()
	cmd := &cobra.Command{
		Use: "demo [" + strings.Join(steps, "|") + "]", Short: "Try a failover, a revert and a rebuild on this machine",
		Args: cobra.MaximumNArgs(1), ValidArgs: steps,
		Long: `Run three nodes on a directory bucket, with a disk that a built-in host writes and verifies over iSER.
It needs no root and at most 2 GiB of disk. Ctrl-C stops it and deletes its data.

With --bucket, it uploads to a new prefix in your own store, and removes that prefix when it stops. It
first prints its limits there, what they may cost, and what a versioned or locked bucket keeps.

While it runs, take these steps from another terminal. Each ends by comparing the whole disk with what
the host has written.

  kill     kill the node that serves the disk
  revert   overwrite part of the disk, and get it back as it was
  rebuild  destroy all nodes, and rebuild the site from the bucket`,
	}
	dir := cmd.Flags().String("dir", cli.DemoDir, "directory for the demo's data")
	bucket := cmd.Flags().String("bucket", "", "`URL` of your own store, below which the demo makes and removes a prefix")
	cmd.RunE = c.Does(func(ctx context.Context, args []string) error {
		root, err := filepath.Abs(*dir)
		if err != nil {
			return err
		}
		if len(args) > 0 {
			if *bucket != "" {
				return api.Errorf(api.CodeInvalid, "a step uses the bucket of the running demo: leave --bucket out")
			}
			if !slices.Contains(steps, args[0]) {
				return api.Errorf(api.CodeInvalid, "unknown step %q: use one of %s", args[0], strings.Join(steps, ", "))
			}
			return demo.Take(ctx, root, args[0], c.Stdout)
		}
		opt := demo.Options{Dir: root, Bucket: *bucket, Program: self(), Out: c.Stdout, Note: c.Note}
		if *bucket != "" {
			c.DefaultToServiceEnvironment()
		} else if cmd.Flags().Changed("bucket") {
			return api.Errorf(api.CodeInvalid, "--bucket is empty: give a URL, or leave it out")
		}
		if cmd.Flags().Changed("dir") {
			opt.StepFlags = " --dir " + owner.Quote(root)
		}
		if !signal.Ignored(syscall.SIGHUP) { // closing the terminal is like Ctrl-C, except under nohup
			var stop context.CancelFunc
			ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
			defer stop()
		}
		return demo.Run(ctx, opt)
	})
	return cmd
}
