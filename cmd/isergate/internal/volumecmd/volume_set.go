package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeSetCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change a volume's durability, history, protection, cache mode or limits online", Args: cobra.ExactArgs(1),
		Long: `Change a volume's settings online. Omitted settings are unchanged, except that a higher
--ack also raises the flush level. Initiators are notified by a unit attention.

` + durabilityHelp,
	}
	f := addSettingFlags(cmd)
	cmd.MarkFlagsOneRequired(f.names()...)
	c.WithDetails(cmd).RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if f.durability.Durability != "" {
			v, err := node.Volume(ctx, args[0])
			if err != nil {
				return err
			}
			f.setLevels(f.durability.Levels(inCluster(v)))
		}
		r := f.change()
		var v api.Volume
		var err error
		changes, protects := r != api.ChangeVolume{}, cmd.Flags().Changed("protect")
		if changes {
			v, err = node.ChangeVolume(ctx, args[0], r)
		}
		// Protection is lifted first only for a request that is otherwise valid.
		if protects && !f.protect && api.ReasonOf(err) == api.ReasonVolumeProtected {
			if _, err = node.UnprotectVolume(ctx, args[0]); err == nil {
				v, err = node.ChangeVolume(ctx, args[0], r)
			}
		} else if err == nil && protects && f.protect {
			v, err = node.ProtectVolume(ctx, args[0])
		} else if err == nil && protects {
			v, err = node.UnprotectVolume(ctx, args[0])
		} else if !changes {
			v, err = node.Volume(ctx, args[0])
		}
		if err == nil && cmd.Flags().Changed("label") {
			v.Labels, err = node.ChangeLabels(ctx, args[0], api.ChangeLabels{Set: f.labels.set, Remove: f.labels.remove})
		}
		if err != nil {
			return err
		}
		return c.Print(v, func(w io.Writer) {
			if changes {
				fmt.Fprintf(w, "Volume %s has %s, and a dirty budget of %s.\n%s\n", v.Name, durabilityOf(c, v), view.Size(v.DirtyBudgetBytes), v.Contract)
			}
			if protects {
				fmt.Fprintf(w, "Protection of volume %s is %s.\n", v.Name, onOff(f.protect))
			}
			if r.HistorySeconds != nil {
				printHistorySet(w, v)
			}
			if r.ChangesLimits() {
				fmt.Fprintf(w, "Limits: %s.\n", limitsOf(v.Limits))
			}
			if r.Compress != nil {
				fmt.Fprintf(w, "Compression of new data is %s.\n", onOff(v.Encoding.Compress))
			}
			view.PrintLabels(w, f.labels.set)
			for _, key := range f.labels.remove {
				view.Row(w, "Label", view.Printable(key)+" removed")
			}
			switch f.cache {
			case api.CachePinned:
				fmt.Fprintf(w, "It is pinned, and loads in the background. To wait for that: isergate volume prefetch %s\n", v.Name)
			case api.CacheAuto:
				fmt.Fprintln(w, "It is not pinned.")
			}
		})
	})
	return cmd
}

func printHistorySet(w io.Writer, v api.Volume) {
	if v.History.Seconds == 0 {
		fmt.Fprintln(w, "History is off.")
		return
	}
	fmt.Fprintf(w, "It keeps a history of %s: see \"isergate volume history %s\".\n", view.FormatSeconds(v.History.Seconds), v.Name)
	if !v.History.NextAt.IsZero() {
		fmt.Fprintf(w, "Because of deletion_delay, the shorter window takes effect only at %s.\n", view.When(&v.History.NextAt))
	}
}
