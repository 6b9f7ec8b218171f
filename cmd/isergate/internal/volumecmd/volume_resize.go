package volumecmd

import (
	"context"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeResizeCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "resize NAME [+]SIZE", Short: "Grow a volume online, to SIZE or by +SIZE", Args: cobra.ExactArgs(2),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			text, relative := strings.CutPrefix(args[1], "+")
			bytes, err := units.ParseSizeUp(text)
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%w", err)
			}
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			asked := int64(bytes)
			if relative {
				asked += min(v.SizeBytes, math.MaxInt64-asked)
			}
			if v, err = node.ChangeVolume(ctx, v.UUID, api.ChangeVolume{SizeBytes: new(cli.WholeBlocks(asked, v.BlockSize))}); err != nil {
				return err
			}
			c.NoteRounding(asked, v)
			if _, err := strconv.Atoi(text); err == nil && relative && bytes < 1<<20 {
				c.Warn("+%s has no unit, so it means bytes: for gibibytes, use +%[1]sG", text)
			}
			return c.Print(v, func(w io.Writer) {
				fmt.Fprintf(w, "Volume %s is now %s.\n", v.Name, view.Size(v.SizeBytes))
				cmdshared.PrintSteps(ctx, w, node, v.UUID, api.ChangeResize, "")
			})
		}),
	}
}
