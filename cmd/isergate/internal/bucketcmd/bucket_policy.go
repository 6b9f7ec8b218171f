package bucketcmd

import (
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/storeterms"
)

func bucketPolicyCommand(c *cli.Env) *cobra.Command {
	var key bucketsetup.Key
	var principal string
	cmd := printsSetup(c, (*storeterms.Terms).PolicyWarning, func(places []bucketsetup.Place, layout bucketsetup.Layout) (any, error) {
		key.Layout = layout
		policy, err := bucketsetup.NewPolicy(places, key)
		if err == nil && principal != "" {
			err = policy.NamePrincipal(principal)
		}
		return policy, err
	})
	cmd.Use, cmd.Short = "policy URL...", "Print the IAM policy for a site's S3 key"
	cmd.Long = `Print the complete IAM policy for a key that uses these bucket URLs, as JSON. The key can neither delete
old versions, nor lock an object for much longer than --lock-days. The command sends no request.

With --read-only, the key can inspect, export and copy from the bucket, and run a drill.`
	cmd.Flags().BoolVar(&key.ReadOnly, "read-only", false, "print the policy for a key that changes nothing")
	cmd.Flags().StringVar(&principal, "principal", "", "print a bucket policy for the user with this `ARN`, as Ceph needs")
	cmd.Flags().IntVar(&key.LockDays, "lock-days", bucketsetup.LockDays, "default retention of a locked bucket, in `DAYS`")
	return cmd
}
