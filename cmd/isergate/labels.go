package main

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) volumeLabel() *cobra.Command {
	return &cobra.Command{
		Use: "label NAME {KEY=VALUE | KEY-}...", Short: "Set a volume's labels; KEY- removes one", Args: cobra.MinimumNArgs(2),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			change, err := parseLabelChanges(args[1:])
			if err != nil {
				return err
			}
			labels, err := node.ChangeLabels(ctx, args[0], change)
			if err != nil {
				return err
			}
			return c.print(labels, func(w io.Writer) { printLabels(w, labels) })
		}),
	}
}

func printLabels(w io.Writer, labels api.Labels) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		row(w, "Label", key+"="+labels[key])
	}
}

func parseLabelChanges(args []string) (api.ChangeLabels, error) {
	change := api.ChangeLabels{Set: api.Labels{}}
	for _, arg := range args {
		if key, value, ok := strings.Cut(arg, "="); ok {
			change.Set[key] = value
		} else if key, ok := strings.CutSuffix(arg, "-"); ok {
			change.Remove = append(change.Remove, key)
		} else {
			return change, api.Errorf(api.CodeInvalid, "invalid label %q: use KEY=VALUE to set it, or KEY- to remove it", arg)
		}
	}
	return change, nil
}
