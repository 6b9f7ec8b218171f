package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func volumeRenameCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "rename NAME NEW-NAME", Short: "Rename a volume; initiators are not affected", Args: cobra.ExactArgs(2),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			imports := findImports(ctx, node, args[1])
			v, err := node.RenameVolume(ctx, args[0], api.RenameVolume{Name: args[1]})
			if err != nil {
				return err
			}
			imports.warnIfDisplaced(ctx, c, node, v.Name, v.UUID)
			return c.Print(v, func(w io.Writer) { fmt.Fprintf(w, "Volume %s is now named %s.\n", args[0], v.Name) })
		}),
	}
}
