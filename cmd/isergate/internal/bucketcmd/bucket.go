// Package bucketcmd has the commands for the data in buckets: bucket, key, cost and drain.
package bucketcmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
)

func BucketCommand(c *cli.Env) *cobra.Command {
	return cli.Group("bucket", "Set up, inspect, copy, purge and switch buckets",
		bucketInspectCommand(c), bucketCopyCommand(c), bucketPurgeCommand(c), bucketRepointCommand(c),
		bucketPolicyCommand(c), bucketLifecycleCommand(c))
}
