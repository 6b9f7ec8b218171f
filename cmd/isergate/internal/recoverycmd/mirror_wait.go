package recoverycmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func mirrorWaitCommand(c *cli.Env) *cobra.Command {
	var r api.WaitMirror
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "wait MIRROR", Short: "Wait until a mirror has every write made so far", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.TimeoutSeconds = timeout.Seconds()
			stop := c.Progress(func() string { return "waiting for mirror " + args[0] })
			m, err := node.WaitMirror(ctx, args[0], r)
			stop()
			if err != nil {
				return err
			}
			return c.Print(m, func(w io.Writer) {
				fmt.Fprintf(w, "Mirror %s has every write made before this command.\n", m.Name)
				if v := m.Verified; v != nil {
					fmt.Fprintf(w, "Read %s of %s; replaced %d corrupt and copied %d missing.\n", units.Count(int(v.Objects), "object"), units.Count(v.Volumes, "volume"), v.Replaced, v.Copied)
				}
			})
		}),
	}
	cmd.Flags().StringSliceVar(&r.Volumes, "volume", nil, "wait only for these volumes")
	cmd.Flags().BoolVar(&r.Verify, "verify", false, "also read all objects in the mirror, and replace missing and corrupt ones")
	cmd.Flags().Var(cli.NewDuration(&timeout, 0), "timeout", "give up after this long, with exit code 1; 0 is no limit")
	return cmd
}
