package volumecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumePrefetchCommand(c *cli.Env) *cobra.Command {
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
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		request := node.StartPrefetch
		if cancel {
			request = node.CancelPrefetch
		} else {
			cmdshared.AnnounceVolume(ctx, c, node, args[0], "up to", cmdshared.UncachedBytes)
		}
		v, err := request(ctx, args[0])
		if err != nil {
			return err
		}
		if wait && !noWait && !cancel {
			if v, err = awaitPrefetch(ctx, c, node, v); err != nil {
				return fmt.Errorf("prefetch of volume %s: %w", args[0], err)
			}
		}
		if v.Cache.PinError != "" && !cancel {
			return fmt.Errorf("volume %s could not be pinned, so prefetched data may be evicted: %s", v.Name, v.Cache.PinError)
		}
		return c.Print(v, func(w io.Writer) { fmt.Fprintf(w, "Prefetch of volume %s: %s.\n", v.Name, prefetchState(v)) })
	})
	return cmd
}

// awaitPrefetch follows a prefetch to its end.
func awaitPrefetch(ctx context.Context, c *cli.Env, node *api.Client, started api.Volume) (v api.Volume, err error) {
	defer c.Meter(func() cli.Reading {
		v, err := node.Volume(ctx, started.UUID)
		if p := v.Cache.Prefetch; err == nil && p != nil {
			return cli.Reading{Text: "prefetch: " + prefetchState(v), Done: p.DoneBytes, Left: p.TotalBytes - p.DoneBytes, Unit: "bytes"}
		}
		return cli.Reading{}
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
		text := fmt.Sprintf("complete, %s cached, %s of it fetched", view.Size(p.DoneBytes), view.Size(p.FetchedBytes))
		if p.DoneBytes < v.SizeBytes {
			text += "; the rest of the volume was empty, or still in the journal"
		}
		return text
	case p.TotalBytes == 0:
		return "started"
	}
	text := view.ProgressOf(api.Operation{Done: p.DoneBytes, Total: p.TotalBytes, Unit: "bytes"})
	if v.BucketDownSince != nil {
		text += ", bucket unreachable"
	} else if v.State == "locked" {
		text += ", master key missing"
	}
	return text
}
