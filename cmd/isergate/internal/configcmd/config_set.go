package configcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
)

func configSetCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "set [KEY=VALUE...]", Short: "Change settings or the S3 key for the whole site", Args: cobra.ArbitraryArgs,
		Long: `Change settings on all nodes, in place of the values in their files. Run it once, on any node.
Each node that is online checks the values and tries a new S3 key first. If one objects, nothing changes.
A node that is down follows when it returns. The command says whether a restart is needed.

Values are written as in the configuration file. KEY=@FILE reads one from a file, which keeps a secret off
the command line. A token can change only prices and tuning; everything else needs a node's socket.`,
		Example: `  isergate config set cost.egress_per_gib=0.01 deletion_delay=7d
  isergate config set webhook.url=https://alerts.example.com/isergate
  isergate config set --s3-credentials new-key.env`,
	}
	file := cmd.Flags().String("s3-credentials", "", "`FILE` with the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...")
	return changesSettings(c, cmd, func(r *api.ChangeSettings, args []string) (err error) {
		if r.Set, err = parseAssignments(args); err != nil {
			return err
		}
		if cmd.Flags().Changed("s3-credentials") {
			text, err := textfile.Read(*file)
			if r.S3Key = new(api.MirrorCredentials); err == nil {
				*r.S3Key, err = cmdshared.ParseCredentials(string(text))
			}
			if err != nil {
				return fmt.Errorf("--s3-credentials: %w", err)
			}
		} else if len(args) == 0 {
			return errors.New("nothing to set: give KEY=VALUE or --s3-credentials")
		}
		return nil
	})
}

func parseAssignments(args []string) (map[string]string, error) {
	values := map[string]string{}
	for _, arg := range args {
		key, value, found := strings.Cut(arg, "=")
		if key = strings.TrimSpace(key); !found {
			return nil, fmt.Errorf("invalid setting %.60q: use KEY=VALUE, as in deletion_delay=7d, and quote a value with spaces", arg)
		} else if _, twice := values[key]; twice {
			return nil, fmt.Errorf("%.60q is given twice", key)
		}
		if path, inFile := strings.CutPrefix(value, "@"); inFile {
			text, err := textfile.Read(path)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", key, err)
			}
			value = string(text)
		}
		values[key] = value
	}
	return values, nil
}
