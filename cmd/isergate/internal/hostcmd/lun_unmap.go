package hostcmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func lunUnmapCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "unmap IQN LUN|VOLUME[@SNAPSHOT]", Short: "Unmap a LUN; its volume is kept", Args: cobra.ExactArgs(2),
		Long: `Unmap a LUN, given by its number or by the volume or snapshot that it presents. The volume is kept.
A number is always a LUN: name a volume such as "7" by its UUID.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			number, err := unmap(ctx, node, args[0], args[1])
			if err != nil {
				return err
			}
			if names, _ := node.Initiators(ctx, args[0]); len(names) > 0 {
				c.Warn("LUN %d may be in use: I/O to it now fails for the logged-in initiators %s; \"isergate lun map\" restores it", number, view.List(names))
			}
			return c.Done("LUN %d of %s is unmapped.", number, args[0])
		}),
	}
}

// unmap removes the LUN that has a number or presents a disk, and returns its number.
func unmap(ctx context.Context, node *api.Client, target, lun string) (uint16, error) {
	if strings.Trim(lun, "+-0123456789") == "" {
		number, err := strconv.ParseUint(lun, 10, 16)
		if err != nil {
			return 0, api.Errorf(api.CodeInvalid, "invalid LUN %q: use a number from 0 to 255, or a volume", lun)
		}
		return uint16(number), node.UnmapLUN(ctx, target, uint16(number))
	}
	targets, err := selectTargets(ctx, node, []string{target})
	if err != nil {
		return 0, err
	}
	var numbers []string
	matches := slices.DeleteFunc(targets[0].LUNs, func(l api.LUN) bool {
		return l.Disk() != lun && (l.Snapshot != "" || !strings.EqualFold(l.UUID, lun))
	})
	for _, l := range matches {
		numbers = append(numbers, fmt.Sprint(l.Number))
	}
	switch len(matches) {
	case 0:
		return 0, api.Errorf(api.CodeNotFound, `target %s has no LUN of %q: see "isergate target list"`, target, lun).Because(api.ReasonLUNNotFound)
	case 1: // the gateway checks that the LUN has not been reused meanwhile
		return matches[0].Number, node.UnmapVolume(ctx, target, matches[0].Number, lun)
	}
	return 0, api.Errorf(api.CodeConflict, "%q matches the LUNs %s of %s: use a number", lun, view.List(numbers), target)
}
