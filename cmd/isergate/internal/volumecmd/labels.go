package volumecmd

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func volumeLabelCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "label NAME {KEY=VALUE | KEY-}...", Short: "Set a volume's labels; KEY- removes one", Args: cobra.MinimumNArgs(2),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			change, err := cmdshared.ParseLabelChanges(args[1:])
			if err != nil {
				return err
			}
			labels, err := node.ChangeLabels(ctx, args[0], change)
			if err != nil {
				return err
			}
			return c.Print(labels, func(w io.Writer) { view.PrintLabels(w, labels) })
		}),
	}
}

// labelsFlag collects the values of --label.
type labelsFlag struct {
	set       api.Labels
	remove    []string
	mayRemove bool // KEY- is accepted
}

func (*labelsFlag) String() string { return "" }
func (*labelsFlag) Type() string   { return "KEY=VALUE" }

func (f *labelsFlag) Set(text string) error {
	key, value, ok := strings.Cut(text, "=")
	if !ok && f.mayRemove {
		change, err := cmdshared.ParseLabelChanges([]string{text})
		for _, key := range change.Remove {
			delete(f.set, key)
			f.remove = append(f.remove, key)
		}
		return err
	} else if !ok {
		return errors.New("use KEY=VALUE")
	} else if f.set == nil {
		f.set = api.Labels{}
	}
	f.set[key] = value
	f.remove = slices.DeleteFunc(f.remove, func(removed string) bool { return removed == key })
	return catalog.CheckLabels(f.set)
}
