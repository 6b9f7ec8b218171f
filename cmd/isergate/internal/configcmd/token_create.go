package configcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func tokenCreateCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create TOKEN-NAME", Short: "Create an API token and print its secret", Args: cobra.ExactArgs(1),
		Long: `Create an API token and print its secret. Only a hash is stored, so it cannot be shown again.

A viewer reads. An operator also manages volumes, targets and ACLs, and drains nodes. An admin also
manages tokens, membership, buckets, restores and the configuration, and reads the audit log.

With --prefix, the token manages only the volumes whose names begin with it, with their snapshots and
attachments. It sees nothing else.

A snapshotter is for a host that takes snapshots of its own disks, and needs --prefix. It reads, and
takes and deletes only the snapshots whose names begin with "frozen-".`,
	}
	role := cmd.Flags().String("role", string(api.RoleViewer), "viewer, snapshotter, operator or admin")
	restrict := restrictionFlags(cmd)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		r := api.CreateAccessToken{Name: args[0], Role: api.Role(*role)}
		if err := restrict(&r); err != nil {
			return err
		}
		t, err := node.CreateAccessToken(ctx, r)
		if err != nil {
			return err
		}
		if r.Scope.Prefix != "" && !cmd.Flags().Changed("role") {
			c.Warn("token %s has the default role, viewer, and cannot create volumes: a driver needs --role operator", r.Name)
		}
		if t.OutlivesCreator {
			c.Warn("token %s stays valid after your token, %s, expires", t.Name, t.CreatedBy)
		}
		return c.Print(t, func(w io.Writer) { fmt.Fprintln(w, t.Secret) })
	})
	return cmd
}
