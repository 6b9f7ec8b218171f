package statuscmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func silenceCommand(c *cli.Env) *cobra.Command {
	var length time.Duration
	var reason string
	cmd := &cobra.Command{
		Use: "silence ID|CODE|all", Short: "Keep problems from the webhook for a time, without hiding them", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			s, err := node.SilenceProblem(ctx, args[0], api.SilenceProblem{DurationSeconds: length.Seconds(), Reason: reason})
			if err != nil {
				return err
			}
			return c.Print(s, func(w io.Writer) { printSilences(w, s) })
		}),
	}
	cmd.Flags().Var(cli.NewDuration(&length, time.Hour), "for", "length of the silence, at most 30d")
	cmd.Flags().StringVar(&reason, "reason", "", "note for other operators")
	return cmd
}

func printSilences(w io.Writer, silences ...api.Silence) {
	for _, s := range silences {
		fmt.Fprintf(w, "The webhook is silenced for %s until %s.\n", view.Printable(s.Problem), view.When(&s.Until))
		if s.Reason != "" {
			fmt.Fprintf(w, "  Reason: %s\n", view.Printable(s.Reason))
		}
	}
}
