package hostcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func hostShowCommand(c *cli.Env) *cobra.Command {
	type details struct {
		api.Host
		Attachments []api.Attachment `json:"attachments"`
	}
	find := func(node *api.Client, ctx context.Context, name string) (details, error) {
		hosts, err := node.Hosts(ctx)
		if err != nil {
			return details{}, err
		}
		for _, h := range hosts {
			if view.HostOf(h.Name, h.Initiator) == name || strings.EqualFold(h.Initiator, name) {
				attached, err := node.Attachments(ctx, "", h.Initiator)
				return details{h, attached}, err
			}
		}
		return details{}, api.Errorf(api.CodeNotFound, `there is no host %.80q: see "isergate host list"`, name).Because(api.ReasonHostNotFound)
	}
	return &cobra.Command{
		Use: "show HOST", Short: "Show a host's volumes, and its path through each server", Args: cobra.ExactArgs(1),
		RunE: cli.ShowsNamed(c, find, func(w io.Writer, h details) {
			view.Row(w, "Name", view.Dash(h.Name))
			view.Row(w, "Initiator", h.Initiator)
			view.Row(w, "Volumes", view.List(h.Volumes))
			view.Row(w, "Sessions", h.Sessions)
			view.Row(w, "Transport", cmp.Or(h.Transport, "not set"))
			view.Row(w, "Kind", cmp.Or(h.Kind, "not set"))
			for _, p := range h.Paths {
				view.Row(w, "Path through "+p.NodeName, describePath(p))
			}
			for _, a := range h.Attachments {
				view.Row(w, "Disk "+api.LUN{Volume: a.Volume, Snapshot: a.Snapshot}.Disk(), fmt.Sprintf("%s, LUN %d of %s", view.AccessOf(a), a.LUN, a.Target))
			}
		}),
	}
}
