package commands

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/snapshotcmd"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/cmd/isergate/internal/volumecmd"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// completionTimeout bounds how long a press of the tab key asks the gateway.
const completionTimeout = time.Second

// flagWords are the values of flags that take one of a few words.
var flagWords = map[string][]string{
	"ack":        {"memory", "local", "quorum", "object"},
	"flush":      {"memory", "local", "quorum", "object"},
	"level":      {"local", "quorum", "object"},
	"durability": volumecmd.DurabilityNames(),
	"on-unmet":   {"block", "error", "degrade"},
	"for":        api.ConnectKinds(),
	"kind":       api.HostKinds(),
	"block-size": {"512", "4096"},
	"without":    volumecmd.Safeguards,
	"role":       {"viewer", "snapshotter", "operator", "admin"},
	"output":     {"table", "json"},
	"log-level":  {"debug", "info", "warn", "error"},
	"layout":     {"plain", "versioned", "locked"},
	"log-format": {"text", "json"},
}

// completions has the shell complete words, and the names of volumes and targets that the usage of a
// command asks for, instead of files.
func completions(c *cli.Env, cmd *cobra.Command) {
	for name, words := range flagWords {
		if cmd.Flags().Lookup(name) != nil || cmd.PersistentFlags().Lookup(name) != nil {
			_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
		}
	}
	if cmd.Flags().Lookup("host") != nil {
		_ = cmd.RegisterFlagCompletionFunc("host", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
			return names(cmd.Context(), c, "HOST", nil, typed), cobra.ShellCompDirectiveNoFileComp
		})
	}
	for _, sub := range cmd.Commands() {
		completions(c, sub)
	}
	if cmd.HasSubCommands() {
		return
	}
	takes := strings.Fields(cmd.Use)[1:]
	creates := cmd.Name() == "create" && !strings.Contains(cmd.Use, "VOLUME")
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if strings.Contains(cmd.Use, "KEY") && cmd.Parent().Name() == "config" {
			return names(cmd.Context(), c, "KEY", args, typed), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
		}
		if slices.Equal(takes, []string{"NAME..."}) {
			return names(cmd.Context(), c, "NAME", args, typed), cobra.ShellCompDirectiveNoFileComp
		}
		if creates || len(args) >= len(takes) || len(args) > 0 && takes[len(args)] == "NAME" {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		argument := strings.Trim(takes[len(args)], "[]")
		if argument == "FILE" || takes[0] == "FROM" { // a bucket may be a directory
			return nil, cobra.ShellCompDirectiveDefault
		}
		return names(cmd.Context(), c, argument, args, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

// snapshotNames lists the snapshots of the volume that was typed, or else of all volumes.
func snapshotNames(ctx context.Context, node *api.Client, typed string) (names []string) {
	var all []api.Snapshot
	if volume, _, found := strings.Cut(typed, "@"); found {
		all, _ = node.Snapshots(ctx, volume)
	} else {
		all, _ = snapshotcmd.AllSnapshots(ctx, node)
	}
	for _, s := range all {
		if !s.Deleted {
			names = append(names, s.Volume+"@"+s.Name)
		}
	}
	return names
}

// names asks the gateway for what an argument may be. Without an answer there is nothing to complete.
func names(ctx context.Context, c *cli.Env, argument string, args []string, typed string) (names []string) {
	node, err := c.Connect()
	if err != nil {
		return nil
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	argument, optional, _ := strings.Cut(argument, "[")
	if optional == "@SNAPSHOT" && strings.Contains(typed, "@") {
		argument = "VOLUME@SNAPSHOT"
	}
	switch argument {
	case "VOLUME@SNAPSHOT":
		return snapshotNames(ctx, node, typed)
	case "FROM", "TO": // snapshots of the first argument
		volume, _, _ := strings.Cut(args[0], "@")
		for _, name := range snapshotNames(ctx, node, volume+"@") {
			names = append(names, name[strings.IndexByte(name, '@')+1:])
		}
	case "KEY":
		settings, _ := node.Settings(ctx)
		for _, s := range settings.Items {
			if s.Access != api.SetInFile {
				names = append(names, s.Key)
			}
		}
	case "NODE":
		cluster, _ := node.Cluster(ctx)
		for _, n := range cluster.Nodes {
			names = append(names, n.Name)
		}
	case "ID":
		h, _ := node.Health(ctx)
		for _, p := range h.Problems {
			if p.Action != "" {
				names = append(names, p.ID)
			}
		}
	case "HOST", "{HOST":
		hosts, _ := node.Hosts(ctx)
		for _, h := range hosts {
			names = append(names, view.HostOf(h.Name, h.Initiator))
		}
	case "MIRROR":
		mirrors, _ := node.Mirrors(ctx)
		for _, m := range mirrors {
			names = append(names, m.Name)
		}
	case "SCHEDULE":
		schedules, _ := node.Schedules(ctx)
		for _, s := range schedules {
			names = append(names, s.Name)
		}
	case "NAME", "VOLUME", "LUN|VOLUME":
		volumes, _ := node.Volumes(ctx)
		for _, v := range volumes {
			names = append(names, typed[:strings.LastIndexByte(typed, ',')+1]+v.Name)
		}
	case "IQN":
		targets, _ := node.Targets(ctx)
		for _, t := range targets {
			names = append(names, t.Name)
		}
	case "URL":
		var status api.Status
		if status, err = node.Status(ctx); err != nil || len(status.Portals) == 0 {
			return nil
		}
		targets, _ := node.Targets(ctx)
		for _, t := range targets {
			for _, l := range t.LUNs {
				lun := fmt.Sprintf("://%s/%s/%d", status.Portals[0].Listen, t.Name, l.Number)
				if status.Portals[0].Transport != config.TransportISER {
					names = append(names, "iscsi"+lun)
				}
				if status.Portals[0].Transport != config.TransportTCP {
					names = append(names, "iser"+lun)
				}
			}
		}
	}
	return names
}
