package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) schedule() *cobra.Command {
	show := &cobra.Command{
		Use: "list", Short: "List snapshot schedules", Args: cobra.NoArgs,
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			all, err := node.Schedules(ctx)
			if err != nil {
				return err
			}
			return c.print(all, func(w io.Writer) {
				row(w, "NAME", "VOLUMES", "EVERY", "KEEP", "NEXT", "STATE")
				for _, s := range all {
					state := "ok"
					if s.Error != "" {
						state = "failing: " + s.Error
					}
					row(w, s.Name, list(s.Volumes), time.Duration(s.EverySeconds)*time.Second, s.Keep, when(&s.Next), state)
				}
			})
		}),
	}
	remove := &cobra.Command{
		Use: "delete SCHEDULE", Short: "Delete a schedule; its snapshots are kept", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.DeleteSchedule(ctx, args[0]); err != nil {
				return err
			}
			return c.done("Schedule %s deleted; its snapshots are kept.", args[0])
		}),
	}
	return group("schedule", "Take snapshots periodically", c.scheduleCreate(), show, remove)
}

func (c *cli) scheduleCreate() *cobra.Command {
	var r api.CreateSchedule
	var every, offset time.Duration
	cmd := &cobra.Command{
		Use: "create VOLUME[,VOLUME...] NAME --every INTERVAL --keep COUNT", Short: "Create a snapshot schedule", Args: cobra.ExactArgs(2),
		Long: `Take a snapshot now and at the start of each interval, and keep the newest COUNT. Several volumes are
taken as a group. A schedule deletes only its own snapshots, and none that is mapped.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.Volumes, r.Name, r.EverySeconds, r.OffsetSeconds = splitVolumes(args[0]), args[1], every.Seconds(), offset.Seconds()
			s, err := node.CreateSchedule(ctx, r)
			if err != nil {
				return err
			}
			return c.print(s, func(w io.Writer) {
				fmt.Fprintf(w, "Schedule %s takes a snapshot of %s every %s, and keeps %d.\n", s.Name, list(s.Volumes), every, s.Keep)
			})
		}),
	}
	flags := cmd.Flags()
	flags.Var(newDuration(&every, 0), "every", "interval, such as 15min, 1h, 1d or 1w")
	flags.Var(newDuration(&offset, 0), "offset", "delay within the interval; days begin at 00:00 UTC, and weeks on Monday")
	flags.IntVar(&r.Keep, "keep", 0, "number of snapshots to keep")
	flags.BoolVar(&r.Replace, "replace", false, "replace the schedule of this name; a lower --keep deletes snapshots at once")
	flags.Lookup("every").DefValue = ""
	for _, name := range []string{"every", "keep"} {
		if err := cmd.MarkFlagRequired(name); err != nil {
			panic(err) // the flag is defined above
		}
	}
	return cmd
}
