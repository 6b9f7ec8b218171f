package commands

import (
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
)

// dailyCommands lead the help, in the order in which a new site needs them. Their help and their
// default output avoid the engine's terms.
var dailyCommands = []string{
	"demo", "init", "status", "problem list", "dashboard", "events", "cluster maintain",
	"host add", "host connect", "volume create", "volume import", "volume list", "volume show", "volume set", "volume resize", "volume attach",
	"snapshot create", "snapshot list", "volume clone", "volume revert",
}

// dailyHelp lists the daily commands with their summaries.
func dailyHelp(root *cobra.Command) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 8, 2, ' ', 0)
	for _, path := range dailyCommands {
		cmd, _, _ := root.Find(strings.Fields(path)) // a test checks that each exists
		view.Row(w, "  "+path, cmd.Short)
	}
	_ = w.Flush() // a Builder does not fail
	return "Daily commands:\n" + b.String()
}
