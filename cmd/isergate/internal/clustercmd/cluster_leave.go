package clustercmd

import (
	"context"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway"
)

func clusterLeaveCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "leave", Short: "Reset a stopped node's cluster membership so that it can rejoin", Args: cobra.NoArgs,
		Long: `Reset a stopped node's cluster membership so that it can rejoin with the same identity and its existing replicas.
Use this after the cluster was recovered without the node, or when its Raft log is damaged.`,
	}
	options := stoppedNode(c, cmd)
	cmd.RunE = c.Does(func(context.Context, []string) error {
		o, done, err := options()
		if err != nil {
			return err
		}
		defer done()
		kept, err := gateway.LeaveCluster(o)
		if err != nil {
			return err
		}
		return c.Done("This node has left the cluster. Start its gateway, then run: isergate cluster join TOKEN\nThe old cluster state is kept in %s: delete that when"+
			" the node has joined. To undo this command, copy the file \"identity\" from there into %s before the gateway is started.", kept, filepath.Dir(kept))
	})
	return cmd
}
