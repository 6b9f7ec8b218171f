package recoverycmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func recoveryDrillCommand(c *cli.Env) *cobra.Command {
	var drill gateway.Drill
	cmd := &cobra.Command{
		Use: "drill URL", Short: "Test that a bucket and a master key would rebuild the site", Args: cobra.ExactArgs(1),
		Long: `Take the steps of a rebuild that write nothing: open the site's record, check that each volume's log,
snapshots and objects are complete, and decrypt samples of its data. URL is the site's bucket or a mirror.

The command needs no gateway and only read access, and the site can keep running. The exit code is 1 if a
rebuild would fail or leave anything out.

` + cmdshared.PastHelp,
		RunE: c.Does(func(ctx context.Context, args []string) error {
			c.DefaultToServiceEnvironment()
			drill.URL = args[0]
			defer c.CreateAsBucketOwner(drill.URL)() // opening a directory restores its missing folders
			stop := c.Meter(func() cli.Reading {
				done, total := drill.Progress()
				return cli.Reading{Text: fmt.Sprintf("drill: %d of %d volumes", done, total), Done: done, Left: total - done, Unit: "volumes"}
			})
			result, err := drill.Run(ctx)
			if stop(); api.ReasonOf(err) == api.ReasonKeyMissing {
				return fmt.Errorf("%w, which here is --key-file", err)
			} else if err != nil {
				return err
			}
			for _, text := range result.Warnings {
				c.Warn("%s", text)
			}
			err = c.Print(result, func(w io.Writer) { printDrill(w, result) })
			if len(result.Obstacles) > 0 {
				return fmt.Errorf("the drill has failed:%s", units.Lines(mergeWarnings(result.Obstacles)))
			}
			return err
		}),
	}
	cmdshared.AddKeyFlags(cmd, &drill.Keys)
	cmd.Flags().StringVar(&drill.Site, "site", "", "the site's `ID`, if the bucket holds several")
	cmdshared.AddPastFlag(cmd, &drill.At)
	cmd.Flags().BoolVar(&drill.Verify, "verify", false, "download and authenticate all data, which may cost money")
	return cmd
}

func printDrill(w io.Writer, r gateway.DrillResult) {
	view.Row(w, "Site", view.ShortID(r.Site)+" with "+units.Names("node", r.Nodes))
	view.Row(w, "Last change", view.When(&r.Recorded))
	live := slices.DeleteFunc(slices.Clone(r.Volumes), func(v gateway.DrilledVolume) bool { return v.Trashed })
	view.Row(w, "Brings back", view.List([]string{
		units.Count(len(live), "volume"), units.Count(r.Targets, "target"), units.Count(r.Schedules, "schedule"),
		units.Count(len(r.Mirrors), "mirror"), units.Count(r.Tokens, "token"),
	}))
	if n := len(r.Volumes) - len(live); n > 0 {
		restorable := slices.DeleteFunc(slices.Clone(r.Volumes), func(v gateway.DrilledVolume) bool { return !v.Trashed || v.Error != "" })
		view.Row(w, "Trash", fmt.Sprintf("%s, %d restorable", api.TrashEntries(n), len(restorable)))
	}
	view.Row(w, "Downloaded", view.Size(r.Bytes))
	if len(live) <= briefRows {
		fmt.Fprintln(w)
		view.Row(w, "VOLUME", "LAST WRITE", "RESTORABLE")
		for _, v := range live {
			view.Row(w, v.Name, view.When(v.LastWrite), view.Yes(v.Error == ""))
		}
	}
	if len(r.Obstacles) == 0 {
		fmt.Fprintln(w, "The drill has passed. Nothing was changed.")
	}
}
