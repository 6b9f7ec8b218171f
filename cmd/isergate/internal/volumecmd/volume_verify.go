package volumecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func volumeVerifyCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "verify NAME", Short: "Locate damage by reading every object of a volume", Args: cobra.ExactArgs(1),
		Long: `Read every object that the volume needs and list those that are missing or corrupt. The volume
stays online. The exit code is 1 if there is damage whose loss has not been accepted.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			cmdshared.AnnounceVolume(ctx, c, node, args[0], "about", cmdshared.VerifiedBytes)
			stop := c.Follow(ctx, node, "verify", args[0])
			result, err := node.VerifyVolume(ctx, args[0])
			stop()
			if err != nil {
				return err
			}
			err = c.Print(result, func(w io.Writer) {
				printDamaged(w, result.Damaged)
				fmt.Fprintf(w, "Checked %s: %d damaged.\n", units.Count(int64(result.Objects), "object"), len(result.Damaged))
			})
			if err == nil && slices.ContainsFunc(result.Damaged, func(o api.DamagedObject) bool { return !o.Accepted }) {
				err = fmt.Errorf("bucket damaged: put the objects back, or run \"isergate volume repair %s\", "+
					"which saves what is still in the read cache; only then run \"isergate volume accept-loss %[1]s\"", args[0])
			}
			for _, name := range slices.Sorted(maps.Keys(result.DamagedSnapshots)) {
				if reason := result.DamagedSnapshots[name]; strings.HasPrefix(name, "history:") { // an anchor
					err = errors.Join(err, fmt.Errorf("the history has a gap: %s: put the object back, or wait until the gap expires", reason))
				} else {
					err = errors.Join(err, fmt.Errorf("snapshot %s is damaged: %s: put the object back, or delete the snapshot", name, reason))
				}
			}
			return err
		}),
	}
}

func printDamaged(w io.Writer, objects []api.DamagedObject) {
	if len(objects) > 0 {
		view.Row(w, "OBJECT", "LIVE DATA", "WITHIN BYTES", "LOSS ACCEPTED")
	}
	for _, o := range objects {
		view.Row(w, o.Key, view.Size(o.Bytes), fmt.Sprintf("%d-%d", o.Start, o.End-1), view.Yes(o.Accepted))
	}
}
