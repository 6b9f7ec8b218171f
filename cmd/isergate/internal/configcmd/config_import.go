package configcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func configImportCommand(c *cli.Env) *cobra.Command {
	var r api.ImportConfig
	cmd := &cobra.Command{
		Use: "import FILE", Short: "Add the targets, LUN maps, ACLs and policies of an export", Args: cobra.ExactArgs(1),
		Long: `Add what a file from "isergate config export" has and this site lacks. Restore the volumes first.
An import removes nothing, weakens no policy and replaces no ACL entry, so it can be repeated.`,
	}
	passphraseFile := cmd.Flags().String("passphrase-file", "", "file with the passphrase of the export")
	cmd.Flags().BoolVar(&r.SkipMissing, "skip-missing", false, "leave out absent volumes, and ACL entries whose CHAP secret is unavailable")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "list the changes without making them")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		if r.Passphrase, err = c.ReadSecret("--passphrase-file", *passphraseFile); err != nil {
			return err
		}
		if r.Export, err = readExport(args[0]); err != nil {
			return api.Errorf(api.CodeInvalid, "cannot read %s as a file from \"isergate config export\": %w", args[0], err)
		}
		done, err := node.ImportConfig(ctx, r)
		if err != nil {
			return err
		}
		for _, text := range done.Warnings {
			c.Warn("%s", text)
		}
		return c.Print(done, func(w io.Writer) {
			for _, text := range done.Changes {
				fmt.Fprintln(w, text)
			}
			verb := "Made"
			if r.DryRun {
				verb = "Would make"
			}
			fmt.Fprintf(w, "%s %s.\n", verb, units.Count(len(done.Changes), "change"))
		})
	})
	return cmd
}
