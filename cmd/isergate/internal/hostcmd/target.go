package hostcmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TargetCommand(c *cli.Env) *cobra.Command {
	create := &cobra.Command{
		Use: "create IQN", Short: "Create a target", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			t, err := node.CreateTarget(ctx, api.CreateTarget{Name: args[0]})
			if err != nil {
				return err
			}
			return c.Print(t, func(w io.Writer) { fmt.Fprintf(w, "Target %s created.\n", t.Name) })
		}),
	}
	list := &cobra.Command{
		Use: "list", Short: "List targets with their LUNs", Args: cobra.NoArgs,
		RunE: cli.Shows(c, func(node *api.Client, ctx context.Context) ([]api.Target, error) {
			targets, err := node.Targets(ctx)
			if err == nil {
				countSessions(ctx, c, node, targets)
			}
			return targets, err
		}, printTargets),
	}
	remove := &cobra.Command{
		Use: "delete IQN", Short: "Delete a target, its LUN map and its ACL; volumes are kept", Args: cobra.ExactArgs(1),
		RunE: c.Acts((*api.Client).DeleteTarget, "Target %s deleted."),
	}
	return cli.Group("target", "Manage iSCSI and iSER targets", create, list, targetShowCommand(c), remove, targetConnectCommand(c))
}

// selectTargets returns the target that args name, or all targets if args are empty.
func selectTargets(ctx context.Context, node *api.Client, args []string) ([]api.Target, error) {
	targets, err := node.Targets(ctx)
	if err != nil || len(args) == 0 {
		return targets, err
	}
	name, _ := catalog.CheckName(args[0]) // an invalid name matches no target
	if i := slices.IndexFunc(targets, func(t api.Target) bool { return t.Name == name }); i >= 0 {
		return targets[i : i+1], nil
	}
	return nil, api.Errorf(api.CodeNotFound, "there is no target %q: see \"isergate target list\"", args[0]).Because(api.ReasonTargetNotFound)
}

func printTargets(w io.Writer, targets []api.Target) {
	view.Row(w, "TARGET", "LUN", "VOLUME", "ACCESS", "SESSIONS")
	for _, t := range targets {
		access := fmt.Sprintf("%d ACL entries", len(t.ACLs))
		if len(t.ACLs) == 1 {
			access = "1 ACL entry"
		}
		if t.Open {
			access = "open"
		} else if t.HostName != "" && len(t.ACLs) == 1 {
			access = "host " + t.HostName
		}
		if len(t.LUNs) == 0 {
			view.Row(w, t.Name, "-", "-", access, t.Sessions)
		}
		for _, l := range t.LUNs {
			view.Row(w, t.Name, l.Number, diskOf(l)+view.ReadOnlyMark(l.ReadOnly), access, t.Sessions)
		}
	}
}

func diskOf(l api.LUN) string {
	if l.From != "" {
		return l.Disk() + " in " + l.From
	}
	return l.Disk()
}

func proof(a api.ACL) string {
	switch {
	case a.MutualUser != "":
		return " with mutual CHAP"
	case a.CHAPUser != "":
		return " with CHAP"
	}
	return " without authentication"
}
