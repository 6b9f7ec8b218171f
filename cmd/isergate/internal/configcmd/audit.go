package configcmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func AuditCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "audit", Short: "Show who changed what, on all nodes, newest last", Args: cobra.NoArgs,
		RunE: cli.Shows(c, cmdshared.Gathered(c, (*api.Client).ClusterAudit), func(w io.Writer, log []api.AuditEntry) {
			view.Row(w, "TIME", "NODE", "WHO", "FROM", "ACTION", "OUTCOME", "PATH", "REQUEST")
			for _, e := range log {
				if e.Outcome == "lost" {
					e.Outcome = fmt.Sprintf("%d lost", e.Omitted)
				} else if e.Omitted > 0 {
					e.Outcome += fmt.Sprintf(" (and %d unrecorded)", e.Omitted)
				}
				view.Row(w, view.When(&e.Time), c.NameOf(e.Node), e.Principal, view.Dash(cmp.Or(e.Remote, e.User)), e.Action, e.Outcome, e.Path, view.Dash(strings.TrimSpace(e.Request+" "+e.Changes)))
			}
		}),
	}
}
