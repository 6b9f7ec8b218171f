package main

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

// dailyCommands lead the help, in the order in which a new site needs them. Their help and their
// default output avoid the engine's terms.
var dailyCommands = []string{
	"init", "status", "problem list", "dashboard", "events", "cluster maintain",
	"host add", "host connect", "volume create", "volume list", "volume show", "volume set", "volume resize", "volume attach",
	"snapshot create", "snapshot list", "volume revert", "recovery check", "recovery drill", "recovery rebuild",
}

// dailyHelp lists the daily commands with their summaries.
func dailyHelp(root *cobra.Command) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 8, 2, ' ', 0)
	for _, path := range dailyCommands {
		cmd, _, _ := root.Find(strings.Fields(path)) // a test checks that each exists
		row(w, "  "+path, cmd.Short)
	}
	_ = w.Flush() // a Builder does not fail
	return "Daily commands:\n" + b.String()
}

// withDetails adds --details to a command.
func (c *cli) withDetails(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&c.details, "details", false, "add the engine's terms and counters")
	return cmd
}

// plainStates are the states of a volume that have another word for people.
var plainStates = map[string]string{
	"available": "Online", "degraded": "Online", "opening": "Starting", "standby": "Offline", "closed": "Offline", "": "Unknown",
}

// plainState reads like "Online, 2 of 3 copies", and names what the volume fails to keep.
func plainState(v api.Volume) string {
	text, known := plainStates[v.State]
	if !known {
		text = strings.ToUpper(v.State[:1]) + v.State[1:]
	}
	if u := v.UnfinishedImport; u != nil && v.State == "importing" && !u.Interrupted.IsZero() {
		return "Import interrupted"
	}
	if text != "Online" {
		return text
	}
	if len(v.Replicas) > 0 {
		text += fmt.Sprintf(", %d of %d copies", copiesInSync(v), len(v.Replicas))
	}
	switch {
	case !v.ContractMet:
		text += ", durability NOT MET"
	case v.RecoveryPoint.MissedSince != nil && v.Policy.RecoveryPointSeconds > 0:
		text += ", recovery point MISSED"
	}
	return text
}

func copiesInSync(v api.Volume) (n int) {
	for _, r := range v.Replicas {
		if r.InSync {
			n++
		}
	}
	return n
}
