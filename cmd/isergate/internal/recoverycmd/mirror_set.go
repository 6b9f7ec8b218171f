package recoverycmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func mirrorSetCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "set MIRROR", Short: "Change a mirror's credentials, delay, rate or upload options", Args: cobra.ExactArgs(1)}
	settings := mirrorFlags(cmd, "")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		r, err := settings()
		if err != nil {
			return err
		} else if r == (api.ChangeMirror{}) {
			return api.Errorf(api.CodeInvalid, "nothing to change: use --credentials-file, --delete-after, --rate, --sse, --sse-kms-key-id or --storage-class")
		}
		m, err := node.ChangeMirror(ctx, args[0], r)
		if err != nil {
			return err
		}
		if m.State == api.MirrorSwitched && r.Credentials != nil {
			c.Warn("volumes live in this bucket, so each node uses the new credentials only after a restart")
		}
		if m.State == api.MirrorSwitched && cmp.Or(r.SSE, r.KMSKeyID, r.StorageClass) != nil {
			c.Warn("volumes live in this bucket, so each node uses the new upload options only after a restart, and only if its configuration has none for this bucket")
		}
		return c.Print(m, func(w io.Writer) { fmt.Fprintf(w, "Mirror %s changed.\n", m.Name) })
	})
	return cmd
}
