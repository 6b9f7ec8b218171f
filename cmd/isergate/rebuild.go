package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) recoveryRebuild() *cobra.Command {
	r := api.PromoteSite{Rebuild: new(api.RebuildSite)}
	cmd := &cobra.Command{
		Use: "rebuild", Short: "Bring back a lost site from its bucket", Args: cobra.NoArgs,
		Long: `Bring back the volumes, hosts, targets, schedules, mirrors and tokens of a lost site from its bucket.
Set this node up with "isergate init --bucket URL --key-file FILE" first. If the site was a cluster, this
node becomes the first of a new one; add the others afterwards.

This takes the volumes away from the former site, and loses the writes that it had not uploaded. It is
refused while that site goes on uploading. It serves all that it can, names the rest, and can be repeated.
A rebuild from a copy of the bucket leaves the site's mirrors out. For a test, use "isergate recovery drill".`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			rebuild := func() (api.Promoted, error) {
				defer c.progress(func() string { return "rebuild: checking that the site has stopped, and taking its volumes over" })()
				return node.PromoteSite(ctx, r)
			}
			p, err := rebuild()
			if api.ReasonOf(err) == api.ReasonNotMember {
				if err := node.InitCluster(ctx); err != nil {
					return fmt.Errorf("the site was a cluster, but this node cannot create one: %w; or add --standalone", err)
				} else if _, err := c.awaitJoined(ctx, node); err != nil {
					return err
				}
				c.note(`this node is the first of a new cluster: after the rebuild, add the others with "isergate init --join"`)
				p, err = rebuild()
			}
			if err != nil && strings.Contains(err.Error(), `unknown field "rebuild"`) {
				return errors.New("nothing was rebuilt: this needs a gateway of release 0.5.0 or later")
			}
			return c.printPromotion(p, err)
		}),
	}
	cmd.Flags().StringVar(&r.Rebuild.From, "from", "", "`URL` of the site's bucket or of a mirror (default: this node's bucket)")
	cmd.Flags().StringVar(&r.Rebuild.Site, "site", "", "the site's `ID`, if the bucket holds several")
	cmd.Flags().BoolVar(&r.Rebuild.Standalone, "standalone", false, "stay a single node although the site was a cluster")
	cmd.Flags().BoolVar(&r.Force, "force", false, "rebuild although the site is running, or from a mirror or an outdated bucket")
	return cmd
}

func (c *cli) recoveryDrill() *cobra.Command {
	var drill gateway.Drill
	cmd := &cobra.Command{
		Use: "drill URL", Short: "Test that a bucket and a master key would rebuild the site", Args: cobra.ExactArgs(1),
		Long: `Take the steps of a rebuild that write nothing: open the site's record, check that each volume's log,
snapshots and objects are complete, and decrypt samples of its data. URL is the site's bucket or a mirror.

The command needs no gateway and only read access, and the site can keep running. The exit code is 1 if a
rebuild would fail or leave anything out.

` + pastHelp,
		RunE: c.does(func(ctx context.Context, args []string) error {
			c.defaultToServiceEnvironment()
			drill.URL = args[0]
			defer c.createAsBucketOwner(drill.URL)() // opening a directory restores its missing folders
			stop := c.meter(func() reading {
				done, total := drill.Progress()
				return reading{text: fmt.Sprintf("drill: %d of %d volumes", done, total), done: done, left: total - done, unit: "volumes"}
			})
			result, err := drill.Run(ctx)
			if stop(); api.ReasonOf(err) == api.ReasonKeyMissing {
				return fmt.Errorf("%w, which here is --key-file", err)
			} else if err != nil {
				return err
			}
			for _, text := range result.Warnings {
				c.warn("%s", text)
			}
			err = c.print(result, func(w io.Writer) { printDrill(w, result) })
			if len(result.Obstacles) > 0 {
				return fmt.Errorf("the drill has failed:%s", units.Lines(mergeWarnings(result.Obstacles)))
			}
			return err
		}),
	}
	addKeyFlags(cmd, &drill.Keys)
	cmd.Flags().StringVar(&drill.Site, "site", "", "the site's `ID`, if the bucket holds several")
	addPastFlag(cmd, &drill.At)
	cmd.Flags().BoolVar(&drill.Verify, "verify", false, "download and authenticate all data, which may cost money")
	return cmd
}

func printDrill(w io.Writer, r gateway.DrillResult) {
	row(w, "Site", shortID(r.Site)+" with "+units.Names("node", r.Nodes))
	row(w, "Last change", when(&r.Recorded))
	live := slices.DeleteFunc(slices.Clone(r.Volumes), func(v gateway.DrilledVolume) bool { return v.Trashed })
	row(w, "Brings back", list([]string{
		units.Count(len(live), "volume"), units.Count(r.Targets, "target"), units.Count(r.Schedules, "schedule"),
		units.Count(len(r.Mirrors), "mirror"), units.Count(r.Tokens, "token"),
	}))
	if n := len(r.Volumes) - len(live); n > 0 {
		restorable := slices.DeleteFunc(slices.Clone(r.Volumes), func(v gateway.DrilledVolume) bool { return !v.Trashed || v.Error != "" })
		row(w, "Trash", fmt.Sprintf("%s, %d restorable", api.TrashEntries(n), len(restorable)))
	}
	row(w, "Downloaded", size(r.Bytes))
	if len(live) <= briefRows {
		fmt.Fprintln(w)
		row(w, "VOLUME", "LAST WRITE", "RESTORABLE")
		for _, v := range live {
			row(w, v.Name, when(v.LastWrite), yes(v.Error == ""))
		}
	}
	if len(r.Obstacles) == 0 {
		fmt.Fprintln(w, "The drill has passed. Nothing was changed.")
	}
}
