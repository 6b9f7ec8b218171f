package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func (c *cli) mirror() *cobra.Command {
	show := &cobra.Command{
		Use: "list", Short: "List mirrors and their lag", Args: cobra.NoArgs,
		Long: `List mirrors, each with the state and lag of the volume that is worst off. "isergate volume show" has a volume's own.`,
		RunE: shows(c, (*api.Client).Mirrors, func(w io.Writer, all []api.Mirror) {
			row(w, "NAME", "URL", "STATE", "CURRENT", "LAG", "DELETE AFTER", "RATE", "SSE", "CLASS", "ERROR")
			for _, m := range all {
				row(w, m.Name, api.ReadableURLs(m.URL), m.State, fmt.Sprintf("%d of %d", m.VolumesCurrent-m.TrashedCurrent, m.Volumes-m.Trashed),
					mirrorLag(m.State, m.LagSeconds), formatSeconds(m.DeleteAfterSeconds), config.Rate(m.MaxBytesPerSecond).String(),
					dash(m.SSE), dash(m.StorageClass), dash(shorten(m.Error, 200)))
			}
		}),
	}
	remove := &cobra.Command{
		Use: "remove MIRROR", Short: "Stop updating a mirror; its objects are kept", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := c.warnOfStandby(ctx, node, func() error { return node.RemoveMirror(ctx, args[0]) }); err != nil {
				return err
			}
			return c.done("Mirror %s removed; its objects are kept.", args[0])
		}),
	}
	return group("mirror", "Keep a second bucket current", c.mirrorAdd(), show, c.mirrorWait(), c.mirrorSet(), c.mirrorSwitch(), remove)
}

// mirrorFlags adds the flags of a mirror's settings. The result returns those that were given.
func mirrorFlags(cmd *cobra.Command, defaultDelay string) func() (api.ChangeMirror, error) {
	file := cmd.Flags().String("credentials-file", "", "`FILE` with the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...; without one, each node uses its own credentials")
	delay := secondsFlag(cmd.Flags(), "delete-after", "how long the mirror keeps what the gateway has deleted or purged")
	cmd.Flags().Lookup("delete-after").DefValue = defaultDelay
	sse := cmd.Flags().String("sse", "", "server-side encryption: AES256, aws:kms or aws:kms:dsse")
	key := cmd.Flags().String("sse-kms-key-id", "", "KMS key for --sse")
	class := cmd.Flags().String("storage-class", "", "S3 storage class")
	var rate bandwidthFlag
	cmd.Flags().Var(&rate, "rate", "most that each node uploads to the mirror, such as 50MiB/s, 400Mbit/s or unlimited; a mirror lags while hosts write faster")
	return func() (r api.ChangeMirror, err error) {
		r.MaxBytesPerSecond = ifGiven(cmd.Flags(), "rate", int64(rate.Size))
		r.DeleteAfterSeconds = delay()
		r.SSE, r.KMSKeyID = ifGiven(cmd.Flags(), "sse", *sse), ifGiven(cmd.Flags(), "sse-kms-key-id", *key)
		r.StorageClass = ifGiven(cmd.Flags(), "storage-class", *class)
		if cmd.Flags().Changed("credentials-file") {
			r.Credentials = new(api.MirrorCredentials)
		}
		if *file != "" {
			var text []byte
			if text, err = textfile.Read(*file); err == nil {
				*r.Credentials, err = parseCredentials(string(text))
			}
			if err != nil {
				err = api.Errorf(api.CodeInvalid, "--credentials-file: %w", err)
			}
		}
		return r, err
	}
}

var beforeComment = regexp.MustCompile(`^("[^"]*"|'[^']*'|[^"'\s]+)\s+[#;].*`)

// parseCredentials reads an environment file, or an AWS credentials file with one profile. Its
// errors quote nothing of the text.
func parseCredentials(text string) (c api.MirrorCredentials, err error) {
	fields := map[string]*string{"AWS_ACCESS_KEY_ID": &c.AccessKeyID, "AWS_SECRET_ACCESS_KEY": &c.SecretAccessKey}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		name = strings.ToUpper(strings.TrimSpace(name))
		switch field := fields[name]; {
		case name == "AWS_SESSION_TOKEN":
			return c, errors.New("temporary credentials would expire: use a permanent key, or leave the flag out to use the node's role")
		case field != nil && *field != "":
			return c, fmt.Errorf("%s appears twice: keep one profile in the file", name)
		case field != nil:
			*field = strings.Trim(beforeComment.ReplaceAllString(strings.TrimSpace(value), "$1"), `"'`)
		}
	}
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return c, errors.New("the file needs the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..., each with its value")
	}
	return c, nil
}

func (c *cli) mirrorAdd() *cobra.Command {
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
	repeat := addIfNotExists(cmd, "mirror")
	cmd.Flags().StringVar(&r.Source, "from", "", "`URL` of the bucket to copy, if it is not that of new volumes")
	cmd.Flags().BoolVar(&r.Force, "force", false, "add the bucket although another site uses it")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
		r.Name, r.URL = args[0], args[1]
		if r.ChangeMirror, err = settings(); err != nil {
			return err
		}
		m, err := node.AddMirror(ctx, r)
		if *repeat && alreadyExists(err) {
			return c.repeatMirror(ctx, node, r)
		} else if err != nil {
			return err
		}
		c.announceFirstCopy(ctx, node, r)
		if m.Error != "" {
			c.warn("mirror %s: %s", m.Name, m.Error)
		}
		return c.print(m, func(w io.Writer) {
			fmt.Fprintf(w, "Mirror %s added; deletions reach it after %s. To wait for the first copy, run: isergate mirror wait %[1]s\n", m.Name, formatSeconds(m.DeleteAfterSeconds))
		})
	})
	return cmd
}

// announceFirstCopy says on standard error what a new mirror will download and upload, and for how long.
func (c *cli) announceFirstCopy(ctx context.Context, node *api.Client, r api.AddMirror) {
	source := r.Source
	if from, err := objectstore.ParseURL(source); err == nil { // it is empty without --from
		source = from.String()
	}
	if bytes, largestShare := c.announceVolumes(ctx, node, source); bytes >= minAnnounced {
		c.note("%s", firstCopyNote(bytes, largestShare, *cmp.Or(r.MaxBytesPerSecond, new(int64))))
	}
}

// firstCopyNote takes the duration from the node that has most to copy, because the rate is per node.
func firstCopyNote(bytes, largestShare, rate int64) string {
	text := "the first copy uploads about " + size(bytes) + " to the mirror"
	if rate <= 0 {
		return text + ", as fast as the link allows: --rate sets a limit"
	}
	takes := time.Duration(max(1, largestShare/rate)) * time.Second
	if takes > time.Hour {
		takes = takes.Truncate(time.Minute)
	}
	return fmt.Sprintf("%s, which takes at least %s at %s/s per node", text, units.FormatDuration(takes), size(rate))
}

func (c *cli) mirrorSet() *cobra.Command {
	cmd := &cobra.Command{Use: "set MIRROR", Short: "Change a mirror's credentials, delay, rate or upload options", Args: cobra.ExactArgs(1)}
	settings := mirrorFlags(cmd, "")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		r, err := settings()
		if err != nil {
			return err
		} else if r == (api.ChangeMirror{}) {
			return api.Errorf(api.CodeInvalid, "nothing to change: use --credentials-file, --delete-after, --rate, --sse, --sse-kms-key-id or --storage-class")
		}
		m, err := node.ChangeMirror(ctx, args[0], r)
		if err != nil {
			return err
		}
		if m.State == api.MirrorSwitched && r.Credentials != nil {
			c.warn("volumes live in this bucket, so each node uses the new credentials only after a restart")
		}
		if m.State == api.MirrorSwitched && cmp.Or(r.SSE, r.KMSKeyID, r.StorageClass) != nil {
			c.warn("volumes live in this bucket, so each node uses the new upload options only after a restart, and only if its configuration has none for this bucket")
		}
		return c.print(m, func(w io.Writer) { fmt.Fprintf(w, "Mirror %s changed.\n", m.Name) })
	})
	return cmd
}

func (c *cli) mirrorWait() *cobra.Command {
	var r api.WaitMirror
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "wait MIRROR", Short: "Wait until a mirror has every write made so far", Args: cobra.ExactArgs(1),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			r.TimeoutSeconds = timeout.Seconds()
			stop := c.progress(func() string { return "waiting for mirror " + args[0] })
			m, err := node.WaitMirror(ctx, args[0], r)
			stop()
			if err != nil {
				return err
			}
			return c.print(m, func(w io.Writer) {
				fmt.Fprintf(w, "Mirror %s has every write made before this command.\n", m.Name)
				if v := m.Verified; v != nil {
					fmt.Fprintf(w, "Read %s of %s; replaced %d corrupt and copied %d missing.\n", units.Count(int(v.Objects), "object"), units.Count(v.Volumes, "volume"), v.Replaced, v.Copied)
				}
			})
		}),
	}
	cmd.Flags().StringSliceVar(&r.Volumes, "volume", nil, "wait only for these volumes")
	cmd.Flags().BoolVar(&r.Verify, "verify", false, "also read all objects in the mirror, and replace missing and corrupt ones")
	cmd.Flags().Var(newDuration(&timeout, 0), "timeout", "give up after this long, with exit code 1; 0 is no limit")
	return cmd
}

func (c *cli) mirrorSwitch() *cobra.Command {
	var r api.SwitchToMirror
	cmd := &cobra.Command{
		Use: "switch MIRROR", Short: "Replace a lost bucket with its mirror, online", Args: cobra.ExactArgs(1),
		Long: `Make the mirror the bucket of all volumes that it copies, and of new ones. The volumes stay online, and writes
that were not uploaded yet go to the mirror. The old bucket is not updated any more.

The command switches nothing if the mirror lacks data that was uploaded, and the old bucket cannot supply it.
--allow-loss switches anyway. What the read cache has of that data is then uploaded again. The rest becomes damage:
reads of those blocks fail, and the volume is degraded until they are overwritten or the loss is accepted.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.follow(ctx, node, "repoint", "")
			done, err := node.SwitchToMirror(ctx, args[0], r)
			stop()
			if err != nil {
				return err
			}
			for _, warning := range done.Warnings {
				c.warn("%s", warning)
			}
			return c.print(done, func(w io.Writer) {
				if len(done.Volumes) == 0 {
					fmt.Fprintf(w, "No volume was left to switch to %s.\n", api.ReadableURLs(done.Bucket))
				} else {
					names := units.Names("volume", slices.Sorted(slices.Values(done.Volumes)))
					fmt.Fprintf(w, "Switched %s to %s. Kept a backlog of %s.\n", names, api.ReadableURLs(done.Bucket), size(done.BacklogBytes))
				}
				fmt.Fprintln(w, `To have two copies again, run "isergate mirror add" with another bucket.`)
			})
		}),
	}
	cmd.Flags().BoolVar(&r.AllowLoss, "allow-loss", false, "switch even if the mirror lacks uploaded data")
	return cmd
}

// mirrorLag shows a lag of zero only if it was measured.
func mirrorLag(state string, seconds float64) string {
	if state == api.MirrorUnknown || state == api.MirrorInactive || state == api.MirrorFailing && seconds == 0 {
		return "unknown"
	}
	return wholeSeconds(seconds)
}

func printVolumeMirrors(w io.Writer, all []api.VolumeMirror) {
	for _, m := range all {
		text := fmt.Sprintf("%s, as of %s, lag %s", m.State, when(m.Watermark.Time), mirrorLag(m.State, m.LagSeconds))
		if m.Error != "" {
			text += ": " + m.Error
		}
		row(w, "Mirror "+m.Name, text)
	}
}
