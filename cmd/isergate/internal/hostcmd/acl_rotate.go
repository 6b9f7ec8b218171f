package hostcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func aclRotateCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rotate IQN INITIATOR", Short: "Change CHAP secrets without ending sessions", Args: cobra.ExactArgs(2),
		Long: `Change CHAP secrets without ending sessions. Both the old and the new secret are accepted until
you run the command again with --finish. Before that, make sure that the host reconnects with the new one.`,
	}
	secretFile := cmd.Flags().String("chap-secret-file", "", "file with the initiator's new secret")
	mutualFile := cmd.Flags().String("mutual-secret-file", "", "file with the target's new secret (default: unchanged)")
	finish := cmd.Flags().Bool("finish", false, "stop accepting the old secret")
	cmd.MarkFlagsOneRequired("chap-secret-file", "finish")
	cmd.MarkFlagsMutuallyExclusive("chap-secret-file", "finish")
	cmd.MarkFlagsMutuallyExclusive("mutual-secret-file", "finish")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		var r api.RotateCHAP
		if r.CHAPSecret, err = c.ReadSecret("--chap-secret-file", *secretFile); err != nil {
			return err
		}
		if r.MutualSecret, err = c.ReadSecret("--mutual-secret-file", *mutualFile); err != nil {
			return err
		}
		var entry api.ACL
		if *finish {
			entry, err = node.FinishCHAPRotation(ctx, args[0], args[1])
		} else {
			entry, err = node.RotateCHAP(ctx, args[0], args[1], r)
		}
		if err != nil {
			return err
		}
		return c.Print(entry, func(w io.Writer) {
			if entry.Rotating {
				fmt.Fprintf(w, "%s may use the old or the new secret. Update the host, then run \"isergate acl rotate\" with --finish.\n", entry.Initiator)
			} else {
				fmt.Fprintf(w, "%s may use only its current secret.\n", entry.Initiator)
			}
		})
	})
	return cmd
}
