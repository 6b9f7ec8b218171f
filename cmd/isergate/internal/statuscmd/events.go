package statuscmd

import (
	"context"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func EventsCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "events [VOLUME]", Short: "List the events of all nodes, newest last, optionally for one volume", Args: cobra.MaximumNArgs(1),
		Long: `List the recent events of all nodes, newest last. Select a volume by name or UUID, or a deleted volume
by UUID. In a cluster, each line ends with the node's name.`,
	}
	local, ofSite := cmdshared.LocalFlag(c, cmd), cmdshared.SiteEvents(c)
	var member bool
	var once sync.Once
	fetch := func(node *api.Client, ctx context.Context, volume string) ([]api.Event, error) {
		if local() {
			return node.Events(ctx, volume)
		}
		events, err := ofSite(node, ctx, volume)
		if cli.LacksRoute(err) {
			return node.Events(ctx, volume)
		}
		if err == nil && c.Output != "json" {
			once.Do(func() {
				s, _ := node.Status(ctx) // without it, the lines name no node
				member = s.Member
			})
		}
		return events, err
	}
	return cmdshared.ListsEvents(c, cmd, fetch, func(e api.Event) string {
		if member {
			return fmt.Sprintf("%s [%s]", view.EventLine(e), c.NameOf(e.Node))
		}
		return view.EventLine(e)
	})
}
