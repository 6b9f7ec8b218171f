package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/spf13/cobra"
)

// Print writes a result: as JSON if that was asked for, else by table.
func (c *Env) Print(result any, table func(w io.Writer)) error {
	if c.Output == "json" {
		encoder := json.NewEncoder(c.Stdout)
		encoder.SetEscapeHTML(false)
		encoder.SetIndent("", "  ")
		return encoder.Encode(result)
	}
	w := tabwriter.NewWriter(c.Stdout, 0, 8, 2, ' ', 0)
	table(w)
	return w.Flush()
}

// WithDetails adds --details to a command.
func (c *Env) WithDetails(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&c.Details, "details", false, "add the engine's terms and counters")
	return cmd
}

// Done prints what was done, as a sentence or as JSON.
func (c *Env) Done(format string, args ...any) error {
	return c.Print(map[string]bool{"done": true}, func(w io.Writer) { fmt.Fprintf(w, format+"\n", args...) })
}
