package recoverycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func standbyPromoteCommand(c *cli.Env) *cobra.Command {
	var r api.PromoteSite
	cmd := &cobra.Command{
		Use: "promote", Short: "Take over all volumes and targets of the followed site", Args: cobra.NoArgs,
		Long: `Take over all volumes and targets of the followed site, and publish for a standby in turn.

This fences the other site. Unless it has run "isergate standby handover", the writes that it has not
uploaded are lost: see "isergate standby status" first. The promotion is refused while that site goes
on reporting writes. It serves all that it can, names the rest, and can be repeated.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if r.DryRun {
				reply, err := node.PromoteSite(ctx, r)
				return printRehearsal(c, reply, err)
			}
			stop := c.Progress(func() string { return "promote: taking the volumes over" })
			p, err := node.PromoteSite(ctx, r)
			stop()
			return printPromotion(c, p, err)
		}),
	}
	cmd.Flags().BoolVar(&r.Force, "force", false, "promote although the other site is running or cannot be fenced, or the bucket lacks writes that were handed over")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only check keys, write access, secrets, conflicts and logs; exit with 1 if there is an obstacle")
	return cmd
}

func printRehearsal(c *cli.Env, p api.Promoted, err error) error {
	if err != nil && strings.Contains(err.Error(), `unknown field "dry_run"`) {
		return errors.New("nothing was checked or promoted: --dry-run needs a gateway of release 0.4.0 or later")
	} else if err != nil {
		return err
	}
	for _, text := range mergeWarnings(p.Warnings) {
		c.Warn("%s", text)
	}
	err = c.Print(p, func(w io.Writer) {
		if len(p.Obstacles) == 0 {
			fmt.Fprintf(w, "Ready to take over %s and %s. Nothing was changed.\n", p.DescribeVolumes(), units.Count(p.Targets, "target"))
		}
	})
	if len(p.Obstacles) > 0 {
		return fmt.Errorf("this standby is not ready for a promotion:%s", units.Lines(mergeWarnings(p.Obstacles)))
	}
	return err
}
