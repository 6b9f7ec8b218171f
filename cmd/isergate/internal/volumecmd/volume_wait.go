package volumecmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func volumeWaitCommand(c *cli.Env) *cobra.Command {
	var level string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "wait NAME --level LEVEL", Short: "Wait until all writes acknowledged so far reach a level", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if timeout <= 0 {
				return api.Errorf(api.CodeInvalid, "--timeout %s: use a time above zero", timeout)
			}
			stop := func() {}
			if level = strings.ToLower(level); level == "object" {
				stop = cmdshared.VolumeProgress(ctx, c, node, "wait", args[0])
			}
			v, err := node.WaitVolume(ctx, args[0], api.WaitVolume{Level: level, TimeoutSeconds: timeout.Seconds()})
			stop()
			if err != nil {
				return err
			}
			if level == "object" && v.BucketDownSince != nil {
				c.Warn("bucket unreachable for volume %s: see \"isergate status\"", v.Name)
			}
			return c.Print(v, func(w io.Writer) {
				fmt.Fprintf(w, "All writes that volume %s acknowledged before this command are at level %s.\n", v.Name, level)
			})
		}),
	}
	cmd.Flags().StringVar(&level, "level", "", "local, quorum or object")
	cmd.Flags().Var(cli.NewDuration(&timeout, time.Minute), "timeout", "give up after this long, with exit code 1")
	if err := cmd.MarkFlagRequired("level"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}
