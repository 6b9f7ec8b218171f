package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

func (c *cli) volumePrefetch() *cobra.Command {
	var wait, noWait, cancel bool
	cmd := &cobra.Command{
		Use: "prefetch NAME", Short: "Load a volume into the read cache", Args: cobra.ExactArgs(1),
		Long: `Load a volume into its owner's read cache, and show the progress. The prefetch continues if this
command is interrupted. The data may be evicted later, unless the volume is pinned with
"isergate volume set NAME --cache pinned". If the volume does not fit, only its working set is
loaded, and the command fails.`,
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "stop waiting after this long, with exit code 1, or with false at once; the prefetch continues")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, `return at once; "volume show" reports the progress`)
	cmd.Flags().BoolVar(&cancel, "cancel", false, "stop a running prefetch")
	cmd.MarkFlagsMutuallyExclusive("wait", "no-wait", "cancel")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		request := node.StartPrefetch
		if cancel {
			request = node.CancelPrefetch
		} else {
			c.announceVolume(ctx, node, args[0], "up to", uncachedBytes)
		}
		v, err := request(ctx, args[0])
		if err != nil {
			return err
		}
		if wait && !noWait && !cancel {
			if v, err = c.awaitPrefetch(ctx, node, v); err != nil {
				return fmt.Errorf("prefetch of volume %s: %w", args[0], err)
			}
		}
		if v.Cache.PinError != "" && !cancel {
			return fmt.Errorf("volume %s could not be pinned, so prefetched data may be evicted: %s", v.Name, v.Cache.PinError)
		}
		return c.print(v, func(w io.Writer) { fmt.Fprintf(w, "Prefetch of volume %s: %s.\n", v.Name, prefetchState(v)) })
	})
	return cmd
}

// awaitPrefetch follows a prefetch to its end.
func (c *cli) awaitPrefetch(ctx context.Context, node *api.Client, started api.Volume) (v api.Volume, err error) {
	defer c.meter(func() reading {
		v, err := node.Volume(ctx, started.UUID)
		if p := v.Cache.Prefetch; err == nil && p != nil {
			return reading{text: "prefetch: " + prefetchState(v), done: p.DoneBytes, left: p.TotalBytes - p.DoneBytes, unit: "bytes"}
		}
		return reading{}
	})()
	for v = started; err == nil; v, err = node.Volume(ctx, started.UUID) {
		switch p := v.Cache.Prefetch; {
		case p == nil || v.Owner != started.Owner:
			return v, errors.New("interrupted by a restart or failover: run the command again")
		case p.Error != "":
			return v, errors.New(p.Error)
		case !p.Running:
			return v, nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return v, err
}

func prefetchState(v api.Volume) string {
	p := v.Cache.Prefetch
	switch {
	case p == nil:
		return "not running"
	case p.Error != "":
		return p.Error
	case !p.Running:
		text := fmt.Sprintf("complete, %s cached, %s of it fetched", size(p.DoneBytes), size(p.FetchedBytes))
		if p.DoneBytes < v.SizeBytes {
			text += "; the rest of the volume was empty, or still in the journal"
		}
		return text
	case p.TotalBytes == 0:
		return "started"
	}
	text := progressOf(api.Operation{Done: p.DoneBytes, Total: p.TotalBytes, Unit: "bytes"})
	if v.BucketDownSince != nil {
		text += ", bucket unreachable"
	} else if v.State == "locked" {
		text += ", master key missing"
	}
	return text
}

func printCache(w io.Writer, v api.Volume) {
	c := v.Cache
	if c.Mode == "" { // the owner runs an older release
		return
	}
	text := fmt.Sprintf("%s, %s resident", c.Mode, size(c.ResidentBytes))
	if c.HitRatio != nil {
		text += fmt.Sprintf(", hit ratio %.1f%% of %s read", *c.HitRatio*100, size(c.HitBytes+c.MissBytes))
	}
	if c.ReadFetchedBytes > 0 {
		text += fmt.Sprintf("; reads and read-ahead downloaded %s", size(c.ReadFetchedBytes))
	}
	row(w, "Read cache", text)
	if c.PinError != "" {
		row(w, "Pin failed", c.PinError)
	}
	if p := c.Prefetch; p != nil && p.Running {
		row(w, "Prefetch", prefetchState(v))
	} else if p != nil {
		row(w, "Last prefetch", prefetchState(v)+"; "+when(&p.Finished))
	}
}
