package cmdshared

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// PrintSteps prints what hosts must do after a change of a disk. The change has succeeded, so a node
// that cannot tell is no error.
func PrintSteps(ctx context.Context, w io.Writer, node *api.Client, disk, change, host string) {
	steps, err := node.HostSteps(ctx, disk, change, host)
	if err != nil {
		fmt.Fprintf(w, "\nThe node did not say what the disk's hosts must do: %v\nFor a Linux host, see \"isergate host connect --help\".\n", err)
	}
	fmt.Fprint(w, StepsText(steps))
}

// StepsText returns steps as paragraphs, with their commands indented so that they can be copied.
func StepsText(steps []api.HostStep) string {
	var b strings.Builder
	indented := func(lines string) {
		for line := range strings.Lines(lines) {
			fmt.Fprintf(&b, "  %s\n", strings.TrimSuffix(line, "\n"))
		}
	}
	for i, s := range steps {
		if i == 0 || s.Host != steps[i-1].Host {
			b.WriteString("\n")
		}
		fmt.Fprintln(&b, s.Text)
		indented(s.Commands)
		if s.XML != "" {
			fmt.Fprintln(&b, "That adds this to the guest's definition:")
			indented(s.XML)
		}
	}
	return b.String()
}
