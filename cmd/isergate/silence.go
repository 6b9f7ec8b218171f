package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) silence() *cobra.Command {
	var length time.Duration
	var reason string
	cmd := &cobra.Command{
		Use: "silence ID|CODE|all", Short: "Keep problems from the webhook for a time, without hiding them", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			s, err := node.SilenceProblem(ctx, args[0], api.SilenceProblem{DurationSeconds: length.Seconds(), Reason: reason})
			if err != nil {
				return err
			}
			return c.print(s, func(w io.Writer) { printSilences(w, s) })
		}),
	}
	cmd.Flags().Var(newDuration(&length, time.Hour), "for", "length of the silence, at most 30d")
	cmd.Flags().StringVar(&reason, "reason", "", "note for other operators")
	return cmd
}

func printSilences(w io.Writer, silences ...api.Silence) {
	for _, s := range silences {
		fmt.Fprintf(w, "The webhook is silenced for %s until %s.\n", printable(s.Problem), when(&s.Until))
		if s.Reason != "" {
			fmt.Fprintf(w, "  Reason: %s\n", printable(s.Reason))
		}
	}
}
