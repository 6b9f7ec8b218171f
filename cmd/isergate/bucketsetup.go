package main

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/storeterms"
	"github.com/isergate/isergate/objectstore"
)

func (c *cli) bucketPolicy() *cobra.Command {
	var key bucketsetup.Key
	var principal string
	cmd := c.printsSetup(func(places []bucketsetup.Place, layout bucketsetup.Layout) (any, error) {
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

func (c *cli) bucketLifecycle() *cobra.Command {
	var days int
	cmd := c.printsSetup(func(places []bucketsetup.Place, layout bucketsetup.Layout) (any, error) {
		return bucketsetup.NewLifecycle(places, layout, days)
	})
	cmd.Use, cmd.Short = "lifecycle URL...", "Print the lifecycle rule for a versioned bucket"
	cmd.Long = `Print the lifecycle configuration that removes old versions and their delete markers, as JSON. The command
sends no request. Storing a configuration replaces all rules of a bucket, so name the URL of each site in it.`
	cmd.Flags().IntVar(&days, "days", bucketsetup.VersionDays, "keep old versions for so many `DAYS`, which is how far back a restore reaches")
	return cmd
}

// printsSetup returns a command that prints a document for the buckets in its arguments.
func (c *cli) printsSetup(document func([]bucketsetup.Place, bucketsetup.Layout) (any, error)) *cobra.Command {
	cmd := &cobra.Command{Args: cobra.MinimumNArgs(1)}
	name := cmd.Flags().String("layout", bucketsetup.Layouts[bucketsetup.Locked], "what the bucket keeps of deleted objects: plain, versioned or locked")
	cmd.RunE = c.does(func(_ context.Context, urls []string) error {
		layout, err := bucketsetup.ParseLayout(*name)
		if err != nil {
			return api.Errorf(api.CodeInvalid, "--layout: %w", err)
		}
		places, err := placesOf(urls)
		if err != nil {
			return err
		}
		printed, err := document(places, layout)
		if err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		out := json.NewEncoder(c.stdout)
		out.SetIndent("", "  ")
		return out.Encode(printed)
	})
	return cmd
}

func placesOf(urls []string) (places []bucketsetup.Place, _ error) {
	for _, url := range urls {
		l, err := objectstore.ParseURL(url)
		switch terms := storeterms.OfBucket(url); {
		case err != nil:
			return nil, api.Errorf(api.CodeInvalid, "%w", err)
		case l.Scheme != "s3":
			return nil, api.Errorf(api.CodeInvalid, "only S3 has policies and lifecycle rules: give a URL that begins with s3://")
		case terms == storeterms.Google && l.Dialect != "s3":
			return nil, api.Errorf(api.CodeInvalid, "Google Cloud Storage has roles and rules of its own: give the key's service account the role Storage Object User")
		default:
			amazon := terms == storeterms.Amazon || strings.HasSuffix(l.Endpoint, ".amazonaws.com.cn")
			places = append(places, bucketsetup.Place{Bucket: l.Bucket, Region: l.Region, Prefix: l.Prefix, Amazon: amazon})
		}
	}
	return places, nil
}
