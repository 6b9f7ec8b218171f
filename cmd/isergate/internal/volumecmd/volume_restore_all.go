package volumecmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// maxParallelRestores bounds --parallel. More would only queue for the bucket's request slots.
const maxParallelRestores = 64

// restoreAll restores the volumes named in first, and then the others. It continues past a volume
// that fails, so that one damaged volume delays no other. An unfinished import is only a warning,
// unless first names it: a site can be lost during one.
func restoreAll(ctx context.Context, c *cli.Env, node *api.Client, r api.RestoreVolume, first []string, parallel int) error {
	requests, err := scanBucket(ctx, c, node, r.From)
	if err != nil {
		return err
	}
	urgent, err := moveToFront(ctx, node, requests, first)
	if err != nil {
		return err
	}
	if r.NewIdentity {
		warnOfKeptIdentities(ctx, c, node, r.From)
	}
	for i := range requests {
		requests[i].NewIdentity, requests[i].Force = r.NewIdentity, r.Force
	}
	imports := findImports(ctx, node, "")
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	var ended atomic.Int64
	stop := c.Meter(func() cli.Reading {
		n, total := ended.Load(), int64(len(requests))
		return cli.Reading{Text: fmt.Sprintf("restore: %d of %d volumes", n, total), Done: n, Left: total - n, Unit: "volumes"}
	})
	done, failed := []api.Restored{}, []string{}
	for phase, part := range [][]api.RestoreVolume{requests[:urgent], requests[urgent:]} {
		results, skipped := make([]*api.Restored, len(part)), make([]bool, len(part))
		api.RestoreEach(ctx, node, part, parallel, func(i int, restored api.Restored, err error) {
			ended.Add(1)
			warnOfLoss(c, restored)
			imports.warnIfDisplaced(ctx, c, node, restored.Volume.Name, restored.Volume.UUID)
			switch {
			case err == nil:
				if results[i] = &restored; phase == 0 {
					c.Note("volume %s is restored", restored.Volume.Name)
				}
			case refusesAll(err):
				refuse(err)
			case api.ReasonOf(err) == api.ReasonImportUnfinished && phase > 0:
				skipped[i] = true
				c.Warn("skipped %s: %v", part[i].Volume, err)
			case ctx.Err() == nil:
				c.Complain(err)
			}
		})
		for i, restored := range results {
			if restored != nil {
				done = append(done, *restored)
			} else if !skipped[i] {
				failed = append(failed, part[i].Volume)
			}
		}
	}
	stop()
	warnOfPolicies(c, done)
	warnOfSchedules(ctx, c, node, done)
	if err := context.Cause(ctx); refusesAll(err) {
		return err
	} else if err != nil {
		return ctx.Err()
	}
	err = c.Print(done, func(w io.Writer) {
		if len(requests) == 0 {
			fmt.Fprintln(w, "This site already has every volume of the bucket.")
			return
		}
		view.Row(w, "NAME", "UUID", "SIZE", "POLICY", "LAST WRITE")
		for _, r := range slices.SortedFunc(slices.Values(done), func(a, b api.Restored) int { return strings.Compare(a.Volume.Name, b.Volume.Name) }) {
			view.Row(w, r.Volume.Name, r.Volume.UUID, view.Size(r.Volume.SizeBytes), policyOf(r.Volume), view.When(&r.Time))
		}
	})
	if len(failed) > 0 {
		return fmt.Errorf("%d of %d volumes were not restored; retry each with --volume: %s", len(failed), len(requests), view.List(failed))
	}
	return err
}

// refusesAll reports whether the refusal of one restore holds for all volumes.
func refusesAll(err error) bool {
	return api.ReasonOf(err) == api.ReasonMirrorInUse || api.ReasonOf(err) == api.ReasonSocketOnly
}

// scanBucket lists the volumes to restore, and shows how far the gateway's scan is.
func scanBucket(ctx context.Context, c *cli.Env, node *api.Client, from string) ([]api.RestoreVolume, error) {
	defer c.Meter(func() cli.Reading {
		all, _ := node.Operations(ctx) // the scan itself reports a failure
		r := cli.Reading{Text: "scanning the bucket"}
		for _, op := range all.Items {
			if op.Kind == "bucket_scan" && op.State == "running" && op.Total > 0 {
				r = cli.ReadingOf("scanning the bucket: ", op)
			}
		}
		return r
	})()
	return node.Restorable(ctx, from)
}

// moveToFront puts the requests for the named volumes first, in that order, and returns their
// number. A volume that the site already has is no error, so that the command can be repeated.
func moveToFront(ctx context.Context, node *api.Client, requests []api.RestoreVolume, names []string) (n int, _ error) {
	for _, name := range names {
		i := slices.IndexFunc(requests, func(r api.RestoreVolume) bool { return r.As == name || r.Volume == name })
		if i >= n {
			r := requests[i]
			copy(requests[n+1:], requests[n:i])
			requests[n] = r
			n++
		} else if i < 0 {
			if _, err := node.Volume(ctx, name); api.CodeOf(err) == api.CodeNotFound {
				return 0, api.Errorf(api.CodeNotFound, "nothing was restored: --first names %q, which is not in the bucket: see \"isergate bucket inspect\"", name).Because(api.ReasonVolumeNotFound)
			} else if err != nil {
				return 0, err
			}
		}
	}
	return n, nil
}

// warnOfKeptIdentities names the volumes of a bucket that --all skips.
func warnOfKeptIdentities(ctx context.Context, c *cli.Env, node *api.Client, from string) {
	location, _ := objectstore.ParseURL(from) // the gateway has accepted it
	volumes, _ := node.Volumes(ctx)           // the restores report an unreachable gateway
	var kept []string
	for _, v := range volumes {
		if v.Bucket == location.String() {
			kept = append(kept, v.Name)
		}
	}
	if len(kept) > 0 {
		c.Warn("volumes that this site already has keep their NAA: %s. To change that, delete them here and restore them again", view.List(kept))
	}
}
