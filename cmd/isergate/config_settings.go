package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) configShow() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "show [KEY...]", Short: "Show the settings of all nodes, and their sources", Args: cobra.ArbitraryArgs,
		Long: `Show the settings that can be set for the site. KEY selects a key, or a section such as cost. Secrets are hidden.

The source of a value is a flag of "isergate serve", the site ("isergate config set"), the node's file,
or the default, in that order of precedence. A key has several rows if the nodes differ.`,
		Example: "  isergate config show\n  isergate config show cost deletion_delay",
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			found, err := node.Settings(ctx)
			if err != nil {
				return err
			}
			selects := func(arg string, s api.Setting) bool { return strings.HasPrefix(s.Key+".", arg+".") }
			for _, arg := range args {
				if !slices.ContainsFunc(found.Items, func(s api.Setting) bool { return selects(arg, s) }) {
					return api.Errorf(api.CodeInvalid, `unknown key %.60q: "isergate config show --all" lists the keys`, arg)
				}
			}
			found.Items = slices.DeleteFunc(found.Items, func(s api.Setting) bool {
				if len(args) == 0 {
					return !all && s.Access == api.SetInFile
				}
				return !slices.ContainsFunc(args, func(arg string) bool { return selects(arg, s) })
			})
			if len(found.Unreachable) > 0 {
				c.warn("the values of %s are missing: unreachable, or on an older release", units.Names("node", found.Unreachable))
			}
			return c.print(found, func(w io.Writer) { printSettings(w, found) })
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "also show the keys that belong to one node, such as addresses and paths")
	return cmd
}

func printSettings(w io.Writer, found api.Settings) {
	row(w, "KEY", "SOURCE", "NODES", "VALUE")
	for _, s := range found.Items {
		for _, v := range s.Values {
			nodes := "all"
			if len(s.Values) > 1 || len(found.Unreachable) > 0 {
				nodes = list(v.Nodes)
			}
			if v.UntilRestart != "" {
				v.Words += " (" + v.UntilRestart + " until a restart)"
			}
			row(w, s.Key, v.Source, nodes, printable(v.Words))
		}
	}
}

func (c *cli) configSet() *cobra.Command {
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
	return c.changesSettings(cmd, func(r *api.ChangeSettings, args []string) (err error) {
		if r.Set, err = parseAssignments(args); err != nil {
			return err
		}
		if cmd.Flags().Changed("s3-credentials") {
			text, err := textfile.Read(*file)
			if r.S3Key = new(api.MirrorCredentials); err == nil {
				*r.S3Key, err = parseCredentials(string(text))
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

func (c *cli) configUnset() *cobra.Command {
	return c.changesSettings(&cobra.Command{
		Use: "unset KEY...", Short: "Return settings to the nodes' files or the defaults", Args: cobra.MinimumNArgs(1),
		Long: `Remove settings of the site, so that each node uses its own file or the default again. The nodes check
the result as for "isergate config set". The key s3_key returns them to their own S3 credentials, if those work.`,
		Example: "  isergate config unset destage.rate",
	}, func(r *api.ChangeSettings, args []string) error {
		r.Unset = args
		return nil
	})
}

// changesSettings completes a command whose request fill makes of the arguments.
func (c *cli) changesSettings(cmd *cobra.Command, fill func(*api.ChangeSettings, []string) error) *cobra.Command {
	var r api.ChangeSettings
	cmd.Flags().BoolVar(&r.Force, "force", false, "accept a value that is valid, but probably a mistake")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "have the nodes check the change, but do not make it")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := fill(&r, args); err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		out, err := node.ChangeSettings(ctx, r)
		if err != nil {
			return err
		}
		for _, text := range out.Warnings {
			c.warn("%s", text)
		}
		return c.print(out, func(w io.Writer) {
			printSettings(w, out)
			printSettingsOutcome(w, out, r.DryRun, func() string { return restartAdvice(ctx, node) })
		})
	})
	return cmd
}

// restartAdvice is the next step of the problem restart_pending, which knows whether the cluster can
// spare a node.
func restartAdvice(ctx context.Context, node *api.Client) string {
	h, _ := node.Health(ctx) // the change is made, with or without the advice
	for _, p := range h.Problems {
		if p.Code == api.ProblemRestartPending {
			return printable(p.Advice())
		}
	}
	return `For the steps, see "isergate problem list".`
}

func printSettingsOutcome(w io.Writer, out api.Settings, dryRun bool, advice func() string) {
	var restart, keys []string
	for _, s := range out.Items {
		keys = append(keys, s.Key)
		for _, v := range s.Values {
			if v.UntilRestart != "" {
				restart = append(restart, v.Nodes...)
			}
		}
	}
	switch {
	case !out.Changed:
		fmt.Fprintln(w, "The site's settings are already as requested. Nothing was changed.")
	case dryRun:
		fmt.Fprintln(w, "The nodes accept the change. Nothing was changed, because this is a dry run.")
		return
	case restart == nil:
		fmt.Fprintln(w, "The change is in force.")
	}
	if slices.Sort(restart); restart != nil {
		fmt.Fprintf(w, "To apply it, %s must restart.\n%s\n", units.Names("node", slices.Compact(restart)), advice())
	}
	if !out.Changed {
		return
	}
	for _, node := range out.Unreachable {
		fmt.Fprintf(w, "Node %s is down and has not checked the change. It follows when it returns.\n", node)
	}
	if slices.Contains(keys, config.S3Key) {
		fmt.Fprintln(w, "You can now revoke the previous S3 key. Keep the new one outside the site too, because a rebuild needs it.")
	}
	if slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, "webhook.") }) {
		fmt.Fprintln(w, "To check that alerts arrive, run: isergate webhook test")
	}
}
