package recoverycmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func mirrorAddCommand(c *cli.Env) *cobra.Command {
	var r api.AddMirror
	cmd := &cobra.Command{
		Use: "add MIRROR BUCKET", Short: "Copy all volumes to a second bucket, and keep it current", Args: cobra.ExactArgs(2),
		Long: `Copy all volumes to the bucket at a URL, with their snapshots, clones and wrapped keys, and repeat every later
upload there. Writes never wait for a mirror. The command returns once the bucket has been checked; "isergate mirror wait"
waits for the copy. In a cluster, run it once, on any node.

The first copy downloads all volumes from their bucket. The command says how much that is, and what it costs.`,
		Example: `  isergate mirror add offsite 's3://backup/site1?endpoint=https://s3.example.net' --credentials-file offsite.env`,
	}
	settings := mirrorFlags(cmd, units.FormatDuration(api.DefaultMirrorDelay))
	repeat := cmdshared.AddIfNotExists(cmd, "mirror")
	cmd.Flags().StringVar(&r.Source, "from", "", "`URL` of the bucket to copy, if it is not that of new volumes")
	cmd.Flags().BoolVar(&r.Force, "force", false, "add the bucket although another site uses it")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		r.Name, r.URL = args[0], args[1]
		if r.ChangeMirror, err = settings(); err != nil {
			return err
		}
		m, err := node.AddMirror(ctx, r)
		if *repeat && cmdshared.AlreadyExists(err) {
			return repeatMirror(ctx, c, node, r)
		} else if err != nil {
			return err
		}
		announceFirstCopy(ctx, c, node, r)
		if m.Error != "" {
			c.Warn("mirror %s: %s", m.Name, m.Error)
		}
		return c.Print(m, func(w io.Writer) {
			fmt.Fprintf(w, "Mirror %s added; deletions reach it after %s. To wait for the first copy, run: isergate mirror wait %[1]s\n", m.Name, view.FormatSeconds(m.DeleteAfterSeconds))
		})
	})
	return cmd
}

// announceFirstCopy says on standard error what a new mirror will download and upload, and for how long.
func announceFirstCopy(ctx context.Context, c *cli.Env, node *api.Client, r api.AddMirror) {
	source := r.Source
	if from, err := objectstore.ParseURL(source); err == nil { // it is empty without --from
		source = from.String()
	}
	if bytes, largestShare := cmdshared.AnnounceVolumes(ctx, c, node, source); bytes >= cmdshared.MinAnnounced {
		c.Note("%s", firstCopyNote(bytes, largestShare, *cmp.Or(r.MaxBytesPerSecond, new(int64))))
	}
}

// firstCopyNote takes the duration from the node that has most to copy, because the rate is per node.
func firstCopyNote(bytes, largestShare, rate int64) string {
	text := "the first copy uploads about " + view.Size(bytes) + " to the mirror"
	if rate <= 0 {
		return text + ", as fast as the link allows: --rate sets a limit"
	}
	takes := time.Duration(max(1, largestShare/rate)) * time.Second
	if takes > time.Hour {
		takes = takes.Truncate(time.Minute)
	}
	return fmt.Sprintf("%s, which takes at least %s at %s/s per node", text, units.FormatDuration(takes), view.Size(rate))
}

// repeatMirror compares an existing mirror with a request.
func repeatMirror(ctx context.Context, c *cli.Env, node *api.Client, r api.AddMirror) error {
	m, err := node.AddMirror(api.Idempotent(ctx), r)
	if err != nil {
		return err
	}
	if m.Error != "" {
		c.Warn("mirror %s: %s", m.Name, m.Error)
	}
	return cmdshared.PrintUnchanged(c, m, "Mirror %s already exists.", m.Name)
}
