package commands

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// superseded lists the released commands and flags whose job another one does. They keep working, but
// help and completion omit them. The reference prints this table, and a test keeps its entries out of
// the rest of the manual and out of the program's advice.
var superseded = []struct {
	old, use string // a command, or a command and a flag
	// flagHelp, if set, defines the flag in use: it runs the old command.
	flagHelp string
	note     string // for the reference
}{
	{old: "acl list", use: "target show"},
	{old: "cluster events", use: "events", note: "For JSON, add `--local=false`."},
	{old: "cluster sessions", use: "session list", note: "For JSON, add `--local=false`."},
	{old: "cluster status", use: "status", note: "In JSON, see the field `site`."},
	{old: "cluster undrain", use: "cluster drain --undo", flagHelp: "allow the node to hold volumes again"},
	{old: "init --from", use: "init --join", note: "The old flag takes a copy of another node's `--dir`, and needs `cluster join` afterwards."},
	{old: "lun list", use: "target list"},
	{old: "operations", use: "status", note: "In JSON, see the field `site`."},
	{old: "problem restore", use: "problem dismiss --undo", flagHelp: "show the notice again"},
	{old: "problem unsilence", use: "problem silence --undo", flagHelp: "end the silence early"},
	{old: "recovery status", use: "recovery check --last", flagHelp: "check nothing, and show when each volume last passed a check"},
	{old: "snapshot create --timeout", use: "snapshot create --wait"},
	{old: "snapshot rollback", use: "volume revert"},
	{old: "snapshot wait", use: "volume wait --level", note: "The level `object` includes the volume's snapshots."},
	{old: "volume attachments", use: "host show", note: "`volume show` lists the hosts of a volume. A scoped token needs that, or the old command."},
	{old: "volume cancel-import", use: "volume import --cancel", flagHelp: "with NAME alone: stop an --update, and return the volume to its last finished pass"},
	{old: "volume coverage", use: "volume list --coverage", flagHelp: "show which volumes lack an intact snapshot, history, a complete mirror or a schedule"},
	{old: "volume label", use: "volume set --label"},
	{old: "volume prefetch --no-wait", use: "volume prefetch --wait=false"},
	{old: "volume release", use: "volume move --undo", flagHelp: "without NODE: let the cluster choose the owner again"},
	{old: "volume rollback", use: "volume revert", note: "A [rollback](glossary.md#similar-names) keeps no undo. Scoped tokens, and sites below format level 6, still need it."},
}

// lookUp splits a line such as "volume list --coverage" into its command and the name of its flag.
func lookUp(root *cobra.Command, line string) (cmd *cobra.Command, flag string) {
	path, flag, _ := strings.Cut(line, " --")
	flag, _, _ = strings.Cut(flag, "=")
	cmd, _, _ = root.Find(strings.Fields(path)) // tests check the tables' lines
	return cmd, flag
}

func hideSuperseded(root *cobra.Command) {
	for _, s := range superseded {
		old, flag := lookUp(root, s.old)
		if flag != "" {
			old.Flag(flag).Hidden = true
			continue
		}
		old.Hidden = true
		old.Long = fmt.Sprintf("%s\n\nThis command keeps working, but \"isergate %s\" supersedes it.", cmp.Or(old.Long, old.Short), s.use)
		if s.flagHelp != "" {
			cmd, mode := lookUp(root, s.use)
			addMode(cmd, old, mode, s.flagHelp)
		}
	}
}

// addMode gives cmd a flag with which it takes the arguments and flags of other, and runs that. A
// flag that both define must be a list.
func addMode(cmd, other *cobra.Command, mode, help string) {
	on := cmd.Flags().Bool(mode, false, help)
	borrowed := map[string]bool{}
	var shared [][2]pflag.SliceValue // of cmd and of other
	other.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if own := cmd.Flags().Lookup(f.Name); own != nil {
			shared = append(shared, [2]pflag.SliceValue{own.Value.(pflag.SliceValue), f.Value.(pflag.SliceValue)})
			return
		}
		added := *f
		added.Usage = "with --" + mode + ": " + f.Usage
		cmd.Flags().AddFlag(&added)
		borrowed[f.Name] = true
	})
	checkArgs, run := cmd.Args, cmd.RunE
	cmd.Args = func(_ *cobra.Command, args []string) (err error) {
		cmd.Flags().Visit(func(f *pflag.Flag) {
			if *on && f.Name != mode && other.Flag(f.Name) == nil {
				err = fmt.Errorf("--%s and --%s cannot be combined", mode, f.Name)
			} else if !*on && borrowed[f.Name] {
				err = fmt.Errorf("--%s needs --%s", f.Name, mode)
			}
		})
		if err != nil || !*on {
			return cmp.Or(err, checkArgs(cmd, args))
		}
		if other.Args(other, args) != nil {
			_, takes, _ := strings.Cut(other.Use, " ")
			return fmt.Errorf("the usage is %q", strings.TrimSpace(cmd.CommandPath()+" --"+mode+" "+takes))
		}
		return nil
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if !*on {
			return run(cmd, args)
		}
		for _, pair := range shared {
			if err := pair[1].Replace(pair[0].GetSlice()); err != nil {
				return err
			}
		}
		return other.RunE(cmd, args)
	}
}
