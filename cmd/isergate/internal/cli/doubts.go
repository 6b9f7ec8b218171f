package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/gateway/units"
)

// longFlags are the durations that people may give in months, each with the most months that are
// plausible. A larger number, as in "--every 15m", is taken for minutes without a warning.
var longFlags = map[string]float64{"history": 1, "every": 3, "delete-after": 120, "purge-after": 120, "expires": 120}

// questionInput warns of arguments and flags that are valid, but probably mistakes. It quotes no
// text, which may be a secret.
func (c *Env) questionInput(cmd *cobra.Command, args []string) {
	if slices.Contains([]string{cobra.ShellCompRequestCmd, "decode", "init"}, cmd.Name()) { // init checks the configuration
		return
	}
	for i, arg := range args {
		if HasPastedSpace(arg) && !strings.Contains(cmd.Use, "KEY=VALUE") { // such a command checks its values
			c.Warn("argument %d has a leading or trailing space", i+1)
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if d, ok := f.Value.(monthsWarner); ok {
			if text := d.monthsWarning(longFlags[f.Name]); text != "" {
				c.Warn("--%s: %s", f.Name, text)
			}
		} else if HasPastedSpace(f.Value.String()) {
			c.Warn("--%s has a leading or trailing space", f.Name)
		}
	})
}

// monthsWarner is a flag whose "m" may have been meant as months.
type monthsWarner interface{ monthsWarning(most float64) string }

var _ monthsWarner = (*DurationFlag)(nil)

func (d *DurationFlag) monthsWarning(most float64) string {
	if d.value.Minutes() > most {
		return ""
	}
	return units.MonthsWarning(d.text)
}

// HasPastedSpace leaves out join tokens, which are always trimmed.
func HasPastedSpace(text string) bool {
	return strings.TrimSpace(text) != text && !strings.Contains(text, JoinTokenPrefix)
}

const JoinTokenPrefix = "isergate-join-"
