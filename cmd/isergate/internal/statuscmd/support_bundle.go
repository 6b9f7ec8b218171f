package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func SupportBundleCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "support-bundle [FILE]", Short: "Collect status, events, configuration and profiles, without secrets", Args: cobra.MaximumNArgs(1),
		Long: `Write a gzipped tar archive with the state and events of the cluster, and this node's configuration,
metrics and profiles. It holds no secrets and no volume data, but it does hold names, labels and
addresses. FILE must not exist. The default is isergate-support-TIME.tar.gz, and - is standard output.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			name := cmp.Or(cmp.Or(args...), time.Now().UTC().Format("isergate-support-20060102T150405Z.tar.gz"))
			bundle, err := node.SupportBundle(ctx)
			if err != nil {
				return err
			}
			if name == "-" {
				_, err := c.Stdout.Write(bundle)
				return err
			}
			f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("%s exists already: name another file", name)
			} else if err != nil {
				return err
			}
			_, err = f.Write(bundle)
			if err = errors.Join(err, f.Close()); err != nil {
				return errors.Join(err, os.Remove(name))
			}
			return c.Print(map[string]string{"file": name}, func(w io.Writer) { fmt.Fprintf(w, "Wrote %s (%s).\n", name, view.Size(int64(len(bundle)))) })
		}),
	}
}
