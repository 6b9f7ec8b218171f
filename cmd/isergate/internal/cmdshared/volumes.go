package cmdshared

import (
	"context"
	"fmt"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

// WarnOfSourceInUse warns before a volume is used whose import lacks a pass from a stopped guest.
func WarnOfSourceInUse(ctx context.Context, c *cli.Env, node *api.Client, name string) {
	volume, snapshot, _ := strings.Cut(name, "@")
	v, _ := node.Volume(ctx, volume) // the command itself reports a failure
	if i := v.Import; i != nil && i.SourceInUse && !i.Unfinished && (snapshot == "" || snapshot == i.Snapshot) {
		c.Warn("volume %s was imported from a source that was in use, so it may be inconsistent: stop the guest, and repeat the import without --allow-in-use", v.Name)
	}
}

// KeptCopy is the sentence to add after a token has deleted a snapshot or rolled a volume back, or "".
func KeptCopy(ctx context.Context, node *api.Client, what string) string {
	if me, _ := node.WhoAmI(ctx); me.DeletionDelaySeconds > 0 { // only for the hint
		return fmt.Sprintf(` Because of deletion_delay, a copy of %s is kept for %s: see "isergate volume list --deleted".`, what, view.FormatSeconds(me.DeletionDelaySeconds))
	}
	return ""
}

// VolumeProgress prints how far a volume is from the bucket while something waits for it.
func VolumeProgress(ctx context.Context, c *cli.Env, node *api.Client, what, name string) (stop func()) {
	return c.Meter(func() cli.Reading {
		v, err := node.Volume(ctx, name)
		if err == nil && v.DirtyBytes == 0 && v.BucketDownSince != nil {
			return cli.Reading{Text: fmt.Sprintf("%s: waiting for the bucket of %s, which is unreachable", what, v.Name)}
		}
		if err != nil || v.DirtyBytes == 0 {
			return cli.Reading{}
		}
		return cli.Backlog(fmt.Sprintf("%s: %s of %s are not in the bucket yet", what, view.Size(v.DirtyBytes), v.Name), v.DirtyBytes)
	})
}
