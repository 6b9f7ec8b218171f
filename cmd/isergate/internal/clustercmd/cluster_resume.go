package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func clusterResumeCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "resume NODE", Short: "End a node's maintenance", Args: cobra.ExactArgs(1),
		RunE: c.Acts((*api.Client).EndMaintenance, "Node %s accepts volumes again."),
	}
}
