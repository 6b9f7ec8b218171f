package hostcmd

import (
	"context"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func hostListCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List hosts with their volumes and paths, or rank them by load", Args: cobra.NoArgs}
	by := cmdshared.AddSortFlag(cmd, "iops", "throughput", "latency")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
		hosts, err := node.Hosts(ctx)
		if err != nil {
			return err
		}
		if by.Measure != "" {
			return printRankedHosts(c, hosts, by)
		}
		return c.Print(hosts, func(w io.Writer) {
			view.Row(w, "HOST", "INITIATOR", "SESSIONS", "VOLUMES", "PATHS", "TRANSPORT", "KIND")
			for _, h := range hosts {
				view.Row(w, view.Dash(h.Name), h.Initiator, h.Sessions, view.ShortList(h.Volumes), pathSummary(h.Paths), transportSummary(h), view.Dash(h.Kind))
			}
		})
	})
	return cmd
}

func printRankedHosts(c *cli.Env, hosts []api.Host, by *cmdshared.SortFlag) error {
	load := func(h api.Host) api.Load {
		l := h.Load
		return api.Load{
			ReadIOPS: l.ReadIOPS, WriteIOPS: l.WriteIOPS, ReadBytesPerSecond: l.ReadBytesPerSecond, WriteBytesPerSecond: l.WriteBytesPerSecond,
			LatencySeconds: l.LatencySeconds,
		}
	}
	slices.SortStableFunc(hosts, func(a, b api.Host) int { return by.Compare(load(a), load(b)) })
	return c.Print(hosts, func(w io.Writer) {
		view.Row(w, "HOST", cmdshared.LoadHeads, "VOLUMES", "LATENCY", "P99")
		for _, h := range hosts {
			view.Row(w, view.HostOf(h.Name, h.Initiator), cmdshared.LoadCells(load(h)), view.ShortList(h.Volumes),
				cmdshared.LatencyCell(h.Load.LatencySeconds), cmdshared.LatencyCell(h.Load.P99LatencySeconds))
		}
	})
}
