package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func clusterTransferCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "transfer NODE", Short: "Transfer cluster leadership to a node", Args: cobra.ExactArgs(1),
		RunE: c.Acts((*api.Client).TransferLeadership, "Node %s is the leader."),
	}
}
