package commands

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
)

// helpGroups are the sections of a command's help. A subcommand that is not listed appears under
// "Additional Commands".
var helpGroups = map[string][]struct{ title, commands string }{
	"isergate": {
		{"Storage", "volume snapshot bucket key drain cost"},
		{"Host access", "host target lun acl session"},
		{"Monitoring", "status problem doctor events job audit dashboard webhook support-bundle"},
		{"Administration", "init serve config cluster mirror recovery standby token upgrade"},
		{"Tools", "demo dev-cluster bench decode version completion help"},
	},
	"isergate volume": {
		{"Lifecycle", "create list show set resize rename delete undelete"},
		{"Host access", "attach detach"},
		{"Copies and images", "history revert clone flatten import export"},
		{"Cache and bucket", "wait prefetch gc"},
		{"Cluster", "move"},
		{"Recovery", "restore verify repair accept-loss unreserve"},
	},
}

// verbAliases are the other names that users try for a verb.
var verbAliases = map[string][]string{
	"list":   {"ls"},
	"delete": {"rm", "remove"},
	"remove": {"rm", "delete"},
	"revoke": {"rm", "delete"},
	"unmap":  {"rm"},
}

// applyConventions gives every command below cmd its aliases, help section, argument errors and
// --wait syntax.
func applyConventions(c *cli.Env, cmd *cobra.Command) {
	groups := helpGroups[cmd.CommandPath()]
	for _, g := range groups {
		cmd.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		if slices.Contains(strings.Fields(g.commands), "help") {
			cmd.SetHelpCommandGroupID(g.title)
		}
	}
	for _, sub := range cmd.Commands() {
		for _, g := range groups {
			if slices.Contains(strings.Fields(g.commands), sub.Name()) {
				sub.GroupID = g.title
			}
		}
		for _, alias := range verbAliases[sub.Name()] {
			if !slices.ContainsFunc(cmd.Commands(), func(o *cobra.Command) bool { return o.Name() == alias || o.HasAlias(alias) }) {
				sub.Aliases = append(sub.Aliases, alias)
			}
		}
		applyConventions(c, sub)
	}
	if cmd.Args != nil {
		cmd.Args = explainArguments(cmd.Args)
	}
	c.ExtendWait(cmd)
}

var countError = regexp.MustCompile(`^(accepts|requires at least|unknown command) `)

// explainArguments replaces cobra's counts of arguments with the first extra one and the usage.
func explainArguments(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		err := check(cmd, args)
		if err == nil || !countError.MatchString(err.Error()) {
			return err
		}
		usage := cmd.Parent().CommandPath() + " " + cmd.Use
		for n := len(args) - 1; n >= 0; n-- {
			if check(cmd, args[:n]) != nil {
				continue
			}
			if cmd.Flags().Changed("wait") && cli.IsDuration(args[n]) {
				return fmt.Errorf("unexpected argument %q: write --wait=%[1]s", args[n])
			}
			if name := switchGiven(cmd); name != "" && (args[n] == "true" || args[n] == "false") {
				return fmt.Errorf("unexpected argument %q: write --%s=%[1]s", args[n], name)
			}
			return fmt.Errorf("unexpected argument %q: the usage is %q", args[n], usage)
		}
		return fmt.Errorf("missing argument: the usage is %q", usage)
	}
}

// switchGiven returns the name of the boolean flag on the command line, or FLAG if there are several.
func switchGiven(cmd *cobra.Command) (name string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.NoOptDefVal != "true" {
			return
		}
		if name != "" {
			name = "FLAG"
		} else {
			name = f.Name
		}
	})
	return name
}

// flagErrors rewrite cobra's messages about flags. The last submatch lists the flags' names.
var flagErrors = []struct {
	pattern           *regexp.Regexp
	format, separator string
}{
	{regexp.MustCompile(`^required flag\(s\) (.*) not set$`), "missing %s", " and "},
	{regexp.MustCompile(`^at least one of the flags in the group \[(.*)\] is required$`), "give at least one of %s", ", "},
	{regexp.MustCompile(`^if any flags in the group \[(.*?)\] are set they must all be set`), "%s must be given together", " and "},
	{regexp.MustCompile(`none of the others can be; \[(.*)\] were all set$`), "%s cannot be combined", " and "},
}

var (
	flagName   = regexp.MustCompile(`[\w-]+`)
	parseError = regexp.MustCompile(`strconv\.\w+: parsing ".*": `)
)

// refusal is what cobra says about a command line, on one line and without names of Go.
func refusal(err error) string {
	for _, e := range flagErrors {
		if m := e.pattern.FindStringSubmatch(err.Error()); m != nil {
			return fmt.Sprintf(e.format, "--"+strings.Join(flagName.FindAllString(m[1], -1), e.separator+"--"))
		}
	}
	text, similar, found := strings.Cut(err.Error(), "\n\nDid you mean this?\n")
	if found {
		text += ": did you mean " + strings.Join(strings.Fields(similar), " or ") + "?"
	}
	return parseError.ReplaceAllString(text, "")
}

var jsonOutput = regexp.MustCompile(`\x00(--output[=\x00]|-o[=\x00]?)json\x00`)

// asksForJSON finds --output json in a command line that cobra has refused before it got that far.
func asksForJSON(args []string) bool {
	return jsonOutput.MatchString("\x00" + strings.Join(args, "\x00") + "\x00")
}
