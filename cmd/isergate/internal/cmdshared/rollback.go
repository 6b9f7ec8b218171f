package cmdshared

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func RollbackCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rollback VOLUME[@SNAPSHOT]", Short: "Return an unmapped volume to a snapshot or a past time, discarding later writes", Args: cobra.RangeArgs(1, 2),
		Long: `Return an unmapped volume to a snapshot, or with --at to a past time. Later writes are discarded, unless
another snapshot or the history holds them. The volume keeps its size, its NAA and all of its snapshots,
including later ones. For a mapped or protected volume, and for an undo, use "isergate volume revert".

` + AtHelp,
	}
	at := AddAtFlag(cmd)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, r, err := EarlierState(ctx, node, at, args)
		if err != nil {
			return err
		}
		stop := VolumeProgress(ctx, c, node, "rollback", volume)
		v, err := node.RollbackVolume(ctx, volume, r)
		stop()
		if err != nil {
			return err
		}
		state := "snapshot " + r.Snapshot
		if at.Given {
			state = "its state as of " + view.Exactly(v.AsOf)
		}
		return c.Print(v, func(w io.Writer) {
			fmt.Fprintf(w, "Volume %s is rolled back to %s.%s\n", v.Name, state, KeptCopy(ctx, node, "its previous content"))
		})
	})
	return cmd
}

// EarlierState reads VOLUME@SNAPSHOT, or VOLUME with --at.
func EarlierState(ctx context.Context, node *api.Client, at *AtFlag, args []string) (volume string, r api.RollbackVolume, err error) {
	volume, r.Snapshot, err = SplitSnapshot(args...)
	if at.Given && (err == nil || volume == strings.Join(args, "@")) {
		var v api.Volume
		if v, err = node.Volume(ctx, volume); err == nil {
			r.At, err = at.In(v)
		}
	} else if err != nil && !at.Given {
		err = fmt.Errorf("%w, or VOLUME --at TIME", err)
	}
	return volume, r, err
}
