package statuscmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func DashboardCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "dashboard", Short: "Print a login link for the dashboard", Args: cobra.NoArgs,
		Long: `Print a link that logs one browser in to this node's dashboard as an admin. The link works once,
within 15 minutes. The command needs the node's unix socket; elsewhere, log in with an API token.`,
		RunE: cli.Shows(c, (*api.Client).NewDashboardLink, func(w io.Writer, link api.DashboardLink) { fmt.Fprintln(w, link.URL) }),
	}
}
