package cmdshared

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

// This file makes the commands of a site's set-up safe to repeat.

const IfNotExists = "if-not-exists"

// unchanged ends the answer of a repeated command. Playbooks look for it.
const unchanged = "Nothing was changed."

func AddIfNotExists(cmd *cobra.Command, what string) *bool {
	return cmd.Flags().Bool(IfNotExists, false, "succeed without a change if the "+what+" exists as given")
}

// PrintUnchanged prints the same JSON as the first run, so there the sentence is a note.
func PrintUnchanged(c *cli.Env, reply any, format string, args ...any) error {
	text := fmt.Sprintf(format, args...) + " " + unchanged
	if c.Output == "json" {
		c.Note("%s", text)
	}
	return c.Print(reply, func(w io.Writer) { fmt.Fprintln(w, text) })
}

func AlreadyExists(err error) bool { return api.ReasonOf(err) == api.ReasonAlreadyExists }
