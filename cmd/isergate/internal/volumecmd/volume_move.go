package volumecmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func volumeMoveCommand(c *cli.Env) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "move NAME NODE", Short: "Make a cluster node the owner of a volume", Args: cobra.ExactArgs(2),
		Long: `Make a cluster node the owner of a volume, giving it a replica first if necessary.

The volume stays there, and returns after a failover, until "isergate volume move --undo".`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.Progress(func() string { return "volume move: waiting for node " + args[1] })
			err := node.MoveVolume(ctx, args[0], api.MoveVolume{Node: args[1], TimeoutSeconds: timeout.Seconds()})
			if stop(); err != nil {
				return err
			}
			return c.Done(`Node %s owns volume %s, and stays preferred until "isergate volume move --undo %[2]s".`, args[1], args[0])
		}),
	}
	cmd.Flags().Var(cli.NewDuration(&timeout, 10*time.Minute), "timeout", "stop waiting after this long; the move continues")
	return cmd
}

func volumeReleaseCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "release NAME", Short: "Let the cluster choose a moved volume's owner again", Args: cobra.ExactArgs(1),
		RunE: c.Acts((*api.Client).ReleaseVolume, "The cluster chooses the owner of volume %s."),
	}
}
