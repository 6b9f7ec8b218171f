package configcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

func printSettings(w io.Writer, found api.Settings) {
	view.Row(w, "KEY", "SOURCE", "NODES", "VALUE")
	for _, s := range found.Items {
		for _, v := range s.Values {
			nodes := "all"
			if len(s.Values) > 1 || len(found.Unreachable) > 0 {
				nodes = view.List(v.Nodes)
			}
			if v.UntilRestart != "" {
				v.Words += " (" + v.UntilRestart + " until a restart)"
			}
			view.Row(w, s.Key, v.Source, nodes, view.Printable(v.Words))
		}
	}
}

// changesSettings completes a command whose request fill makes of the arguments.
func changesSettings(c *cli.Env, cmd *cobra.Command, fill func(*api.ChangeSettings, []string) error) *cobra.Command {
	var r api.ChangeSettings
	cmd.Flags().BoolVar(&r.Force, "force", false, "accept a value that is valid, but probably a mistake")
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "have the nodes check the change, but do not make it")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := fill(&r, args); err != nil {
			return api.Errorf(api.CodeInvalid, "%w", err)
		}
		out, err := node.ChangeSettings(ctx, r)
		if err != nil {
			return err
		}
		for _, text := range out.Warnings {
			c.Warn("%s", text)
		}
		return c.Print(out, func(w io.Writer) {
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
			return view.Printable(p.Advice())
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
