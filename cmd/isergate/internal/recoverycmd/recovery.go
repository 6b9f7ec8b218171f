// Package recoverycmd has the commands for the loss of a bucket or a site: mirror, standby and recovery.
package recoverycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

const parallelRecoveryChecks = 8

func RecoveryCommand(c *cli.Env) *cobra.Command {
	check := &cobra.Command{
		Use: "check [VOLUME...]", Short: "Open volumes from the bucket and each mirror, and compare samples", Args: cobra.ArbitraryArgs,
		Long: `Check the named volumes, or all, and the site's record. A damaged or outdated record is stored again; nothing
else is changed. The exit code is 1 if a check fails or is inconclusive.

This is the routine check of a running site. To test the keys that you keep elsewhere, use
"isergate recovery drill". To locate damage before a repair, use "isergate volume verify".`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, names []string) error {
			all, err := volumesToCheck(ctx, node, names)
			if err != nil {
				return err
			}
			var running errgroup.Group
			running.SetLimit(parallelRecoveryChecks)
			for i, v := range all {
				running.Go(func() error {
					if result, err := node.CheckRecovery(ctx, v.UUID); err == nil {
						all[i] = result
					} else {
						all[i].Checks = []api.RecoveryCheck{{Result: api.RecoveryInconclusive, Detail: err.Error()}}
					}
					return ctx.Err()
				})
			}
			if err := running.Wait(); err != nil {
				return err
			}
			return errors.Join(c.Print(all, func(w io.Writer) { printRecoveryChecks(w, all) }), unproved(all))
		}),
	}
	status := &cobra.Command{
		Use: "status", Short: "Show when each volume last passed a check", Args: cobra.NoArgs,
		RunE: cli.Shows(c, (*api.Client).Recovery, printRecoveryChecks),
	}
	return cli.Group("recovery", "Test that volumes can be restored, and rebuild a lost site", check, status, recoveryDrillCommand(c), recoveryRebuildCommand(c))
}

func volumesToCheck(ctx context.Context, node *api.Client, names []string) (all []api.VolumeRecovery, err error) {
	if len(names) == 0 {
		return node.Recovery(ctx)
	}
	for _, name := range names {
		v, err := node.Volume(ctx, name)
		if err != nil {
			return nil, err
		}
		all = append(all, api.VolumeRecovery{UUID: v.UUID, Name: v.Name})
	}
	return all, nil
}

func unproved(all []api.VolumeRecovery) error {
	var names []string
	for _, v := range all {
		if slices.ContainsFunc(v.Checks, func(c api.RecoveryCheck) bool { return c.Result != api.RecoveryProved && c.Result != api.RecoveryEmpty }) {
			names = append(names, v.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("the recovery check did not pass for %s: remove the causes shown, and check again", units.Names("volume", names))
}

func printRecoveryChecks(w io.Writer, all []api.VolumeRecovery) {
	view.Row(w, "VOLUME", "FROM", "RESULT", "LAST PASSED", "COMPARED", "REQUESTS", "DETAIL")
	for _, v := range all {
		for _, c := range v.Checks {
			view.Row(w, v.Name, c.Source(), c.Result, view.When(&c.Proved), fmt.Sprintf("%d of %d", c.Compared, c.Sampled), c.Requests, view.Dash(c.Detail))
		}
	}
}
