package cmdshared

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// BucketSource has the flags with which a command reads a bucket instead of asking a gateway.
type BucketSource struct {
	URL  string
	Keys config.Encryption
	at   time.Time // of the bucket's versions
}

// OrFromBucket adds --from, with which cmd runs read. The flags that it names need --from.
func OrFromBucket(c *cli.Env, cmd *cobra.Command, s *BucketSource, read func(ctx context.Context, args []string) error, needFrom ...string) {
	cmd.Flags().StringVar(&s.URL, "from", "", "read the bucket or mirror at this `URL`, without a gateway")
	ask := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("from") {
			c.DefaultToServiceEnvironment()
			return c.Does(read)(cmd, args)
		}
		if i := slices.IndexFunc(needFrom, cmd.Flags().Changed); i >= 0 {
			return fmt.Errorf("--%s needs --from", needFrom[i])
		}
		return ask(cmd, args)
	}
}

func AddKeyFlags(cmd *cobra.Command, keys *config.Encryption) {
	cmd.Flags().StringVar(&keys.KeyFile, "key-file", "", "file with the site's master keys")
	cmd.Flags().StringVar(&keys.KeyCommand, "key-command", "", "shell command that prints the master keys")
	cmd.MarkFlagsMutuallyExclusive("key-file", "key-command")
}

// ListsFromBucket adds the flags with which a list command shows the volumes of a bucket.
func ListsFromBucket(c *cli.Env, cmd *cobra.Command, show func(all []api.BucketVolume, args []string) error) *cobra.Command {
	var s BucketSource
	AddKeyFlags(cmd, &s.Keys)
	cmd.Flags().Var((*pastFlag)(&s.at), "at", "with --from, read a versioned bucket as it was at this time")
	OrFromBucket(c, cmd, &s, func(ctx context.Context, args []string) error {
		defer c.CreateAsBucketOwner(s.URL)() // opening a directory restores its missing folders
		var read gateway.ReadSoFar
		stop := MeterReads(c, &read)
		all, err := gateway.InspectBucketAt(ctx, s.URL, s.at, false, &read, s.Keys)
		if stop(); err != nil {
			return err
		}
		if len(all) == 0 {
			c.Warn("the bucket has no volumes: check the URL and its prefix")
		}
		if err := show(all, args); err != nil {
			return err
		}
		return CheckAuthenticated(c, all, s.Keys != config.Encryption{}, false)
	}, "key-file", "key-command", "at")
	return cmd
}

func MeterReads(c *cli.Env, read *gateway.ReadSoFar) (stop func()) {
	return c.Meter(func() cli.Reading {
		return cli.Reading{Text: view.Inspected(read), Done: read.Bytes.Load(), Unit: "bytes"}
	})
}
