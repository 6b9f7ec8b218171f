package recoverycmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
)

func MirrorCommand(c *cli.Env) *cobra.Command {
	show := &cobra.Command{
		Use: "list", Short: "List mirrors and their lag", Args: cobra.NoArgs,
		Long: `List mirrors, each with the state and lag of the volume that is worst off. "isergate volume show" has a volume's own.`,
		RunE: cli.Shows(c, (*api.Client).Mirrors, func(w io.Writer, all []api.Mirror) {
			view.Row(w, "NAME", "URL", "STATE", "CURRENT", "LAG", "DELETE AFTER", "RATE", "SSE", "CLASS", "ERROR")
			for _, m := range all {
				view.Row(w, m.Name, api.ReadableURLs(m.URL), m.State, fmt.Sprintf("%d of %d", m.VolumesCurrent-m.TrashedCurrent, m.Volumes-m.Trashed),
					view.MirrorLag(m.State, m.LagSeconds), view.FormatSeconds(m.DeleteAfterSeconds), config.Rate(m.MaxBytesPerSecond).String(),
					view.Dash(m.SSE), view.Dash(m.StorageClass), view.Dash(view.Shorten(m.Error, 200)))
			}
		}),
	}
	remove := &cobra.Command{
		Use: "remove MIRROR", Short: "Stop updating a mirror; its objects are kept", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := warnOfStandby(ctx, c, node, func() error { return node.RemoveMirror(ctx, args[0]) }); err != nil {
				return err
			}
			return c.Done("Mirror %s removed; its objects are kept.", args[0])
		}),
	}
	return cli.Group("mirror", "Keep a second bucket current", mirrorAddCommand(c), show, mirrorWaitCommand(c), mirrorSetCommand(c), mirrorSwitchCommand(c), remove)
}

// mirrorFlags adds the flags of a mirror's settings. The result returns those that were given.
func mirrorFlags(cmd *cobra.Command, defaultDelay string) func() (api.ChangeMirror, error) {
	file := cmd.Flags().String("credentials-file", "", "`FILE` with the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...; without one, each node uses its own credentials")
	delay := cli.SecondsFlag(cmd.Flags(), "delete-after", "how long the mirror keeps what the gateway has deleted or purged")
	cmd.Flags().Lookup("delete-after").DefValue = defaultDelay
	sse := cmd.Flags().String("sse", "", "server-side encryption: AES256, aws:kms or aws:kms:dsse")
	key := cmd.Flags().String("sse-kms-key-id", "", "KMS key for --sse")
	class := cmd.Flags().String("storage-class", "", "S3 storage class")
	var rate cmdshared.BandwidthFlag
	cmd.Flags().Var(&rate, "rate", "most that each node uploads to the mirror, such as 50MiB/s, 400Mbit/s or unlimited; a mirror lags while hosts write faster")
	return func() (r api.ChangeMirror, err error) {
		r.MaxBytesPerSecond = cli.IfGiven(cmd.Flags(), "rate", int64(rate.Size))
		r.DeleteAfterSeconds = delay()
		r.SSE, r.KMSKeyID = cli.IfGiven(cmd.Flags(), "sse", *sse), cli.IfGiven(cmd.Flags(), "sse-kms-key-id", *key)
		r.StorageClass = cli.IfGiven(cmd.Flags(), "storage-class", *class)
		if cmd.Flags().Changed("credentials-file") {
			r.Credentials = new(api.MirrorCredentials)
		}
		if *file != "" {
			var text []byte
			if text, err = textfile.Read(*file); err == nil {
				*r.Credentials, err = cmdshared.ParseCredentials(string(text))
			}
			if err != nil {
				err = api.Errorf(api.CodeInvalid, "--credentials-file: %w", err)
			}
		}
		return r, err
	}
}

// warnOfStandby runs a change, and warns of each bucket in which the site no longer publishes then.
func warnOfStandby(ctx context.Context, c *cli.Env, node *api.Client, change func() error) error {
	before, _ := node.Standby(ctx) // the change reports a failure
	if err := change(); err != nil || before.Role != "publishing" {
		return err
	}
	after, err := node.Standby(ctx)
	for _, url := range before.Buckets {
		if err == nil && !slices.Contains(after.Buckets, url) {
			c.Warn(`a standby that follows %s is no longer kept current: run "isergate standby follow" there with another URL`, api.ReadableURLs(url))
		}
	}
	return nil
}
