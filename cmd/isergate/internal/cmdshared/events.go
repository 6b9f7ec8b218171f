package cmdshared

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

// followInterval is how often --follow asks for events.
const followInterval = time.Second

// ListsEvents completes a command that prints the events which fetch returns for a volume, or for all.
func ListsEvents(c *cli.Env, cmd *cobra.Command, fetch func(*api.Client, context.Context, string) ([]api.Event, error), line func(api.Event) string) *cobra.Command {
	follow := cmd.Flags().BoolP("follow", "f", false, "keep printing new events until interrupted; JSON is then one event per line")
	since := cmd.Flags().String("since", "", "omit events before this `TIME`: an age such as 2h, or a date such as \"2026-11-30 18:00\"")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		_, err := parseSince(*since, time.Now())
		return err
	}
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		from, _ := parseSince(*since, time.Now()) // checked above
		recent := func() ([]api.Event, error) {
			events, err := fetch(node, ctx, cmp.Or(args...))
			return slices.DeleteFunc(events, func(e api.Event) bool { return e.Time.Before(from) }), err
		}
		events, err := recent()
		if err != nil {
			return err
		}
		if *follow {
			return followEvents(ctx, c, events, recent, line)
		}
		return c.Print(events, func(w io.Writer) {
			for _, e := range events {
				view.Row(w, line(e))
			}
		})
	})
	return cmd
}

// followEvents prints each event once. It waits for a gateway that restarts.
func followEvents(ctx context.Context, c *cli.Env, events []api.Event, fetch func() ([]api.Event, error), line func(api.Event) string) error {
	// The key omits the volume and the node, whose names may change. Times differ between events,
	// but do not arrive in order from several nodes.
	type key struct {
		time       int64
		kind, text string
	}
	seen, failing := map[key]bool{}, false
	encoder := json.NewEncoder(c.Stdout)
	encoder.SetEscapeHTML(false)
	for {
		for _, e := range events {
			k := key{e.Time.UnixNano(), e.Type, e.Text}
			if seen[k] {
				continue
			}
			seen[k] = true
			var err error
			if c.Output == "json" {
				err = encoder.Encode(e)
			} else {
				_, err = fmt.Fprintln(c.Stdout, line(e))
			}
			if err != nil {
				return err
			}
		}
		if backoff.Sleep(ctx, followInterval) != nil {
			return nil
		}
		var err error
		switch events, err = fetch(); {
		case err == nil, ctx.Err() != nil:
		case api.CodeOf(err) != api.CodeUnavailable:
			return err
		case !failing:
			c.Warn("%v; retrying", err)
		}
		failing = err != nil
	}
}

// parseSince reads an age or a time, which is local unless it has a zone. Empty text is the zero time.
func parseSince(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if age, err := units.ParseDuration(text); err == nil {
		return now.Add(-age.Abs()), nil
	}
	if _, err := time.Parse(time.DateOnly, text); err == nil {
		text += " 00:00"
	}
	at, err := units.ParseTime(text, now)
	if err == nil {
		return at, nil
	}
	return time.Time{}, fmt.Errorf("invalid --since: %w", err)
}
