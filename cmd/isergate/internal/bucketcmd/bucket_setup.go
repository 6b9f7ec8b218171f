package bucketcmd

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/storeterms"
	"github.com/isergate/isergate/objectstore"
)

// printsSetup returns a command that prints a document for the buckets in its arguments. It warns if
// a store is known to lack the layout, or has another objection.
func printsSetup(c *cli.Env, objection func(*storeterms.Terms) string, document func([]bucketsetup.Place, bucketsetup.Layout) (any, error)) *cobra.Command {
	cmd := &cobra.Command{Args: cobra.MinimumNArgs(1)}
	name := cmd.Flags().String("layout", bucketsetup.Layouts[bucketsetup.Locked], "what the bucket keeps of deleted objects: plain, versioned or locked")
	cmd.RunE = c.Does(func(_ context.Context, urls []string) error {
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
		var warnings []string
		for _, url := range urls {
			store := storeterms.OfBucket(url)
			for _, text := range []string{store.LayoutWarning(layout), objection(store)} {
				if text != "" && !slices.Contains(warnings, text) {
					warnings = append(warnings, text)
					c.Warn("%s", text)
				}
			}
		}
		out := json.NewEncoder(c.Stdout)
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
