package snapshotcmd

import (
	"context"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func snapshotDiffCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "diff VOLUME [FROM] TO", Short: "List the byte ranges that changed between two snapshots", Args: cobra.RangeArgs(1, 3),
		Long: `List the byte ranges that were written (data) or deallocated (zero) between two snapshots of a volume.
Without FROM, list all data of TO. The snapshots can also be given as VOLUME@FROM VOLUME@TO.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			volume, from, to, err := diffArguments(args)
			if err != nil {
				return err
			}
			diff, err := node.DiffSnapshots(ctx, volume, from, to, 0)
			for err == nil && diff.NextOffset != 0 {
				earlier := diff.Ranges
				diff, err = node.DiffSnapshots(ctx, volume, diff.From, diff.To, diff.NextOffset)
				diff.Ranges = append(earlier, diff.Ranges...)
			}
			if err != nil {
				return err
			}
			return c.Print(diff, func(w io.Writer) {
				view.Row(w, "OFFSET", "LENGTH", "TYPE")
				for _, r := range diff.Ranges {
					kind := "data"
					if r.Zero {
						kind = "zero"
					}
					view.Row(w, r.Offset, r.Length, kind)
				}
			})
		}),
	}
}

func diffArguments(args []string) (volume, from, to string, err error) {
	volume, _, joined := strings.Cut(args[0], "@")
	if !joined {
		args = args[1:]
	}
	valid := len(args) == 1 || len(args) == 2
	for _, arg := range args {
		from, to = to, strings.TrimPrefix(arg, volume+"@")
		valid = valid && to != "" && !strings.Contains(to, "@")
	}
	if !valid {
		err = api.Errorf(api.CodeInvalid, "a diff takes one or two snapshots of the same volume: use VOLUME [FROM] TO")
	}
	return volume, from, to, err
}
