package recoverycmd

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

func standbyStatusCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Show the site's role, and what a promotion would lose", Args: cobra.NoArgs}
	wait := cmd.Flags().Bool("wait", false, "on a standby, wait until every volume is current and its hot data is cached")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
		for {
			s, err := node.Standby(ctx)
			if err != nil || !*wait || !slices.ContainsFunc(s.Volumes, func(v api.StandbyVolume) bool { return v.State != "current" }) {
				return printStandbyRows(c, s, err, math.MaxInt)
			}
			if err := backoff.Sleep(ctx, time.Second); err != nil {
				return err
			}
		}
	})
	return cmd
}
