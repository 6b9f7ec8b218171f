package hostcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func ACLCommand(c *cli.Env) *cobra.Command {
	var user, secretFile, mutualUser, mutualSecretFile string
	add := &cobra.Command{
		Use: "add IQN INITIATOR", Short: "Allow an initiator to log in, or replace its entry", Args: cobra.ExactArgs(2),
		Long: `Allow an initiator to log in, or replace its entry. With --chap-user it must authenticate by CHAP; with
--mutual-user the target authenticates too. Secrets must be at least 12 bytes and differ from each other.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if mutualUser != "" && user == "" {
				return api.Errorf(api.CodeInvalid, "--mutual-user needs --chap-user and --chap-secret-file too: mutual CHAP requires initiator authentication")
			}
			r := api.AddACL{Initiator: args[1], CHAPUser: user, MutualUser: mutualUser}
			var err error
			if r.CHAPSecret, err = c.ReadSecret("--chap-secret-file", secretFile); err != nil {
				return err
			}
			if r.MutualSecret, err = c.ReadSecret("--mutual-secret-file", mutualSecretFile); err != nil {
				return err
			}
			entry, err := node.AddACL(ctx, args[0], r)
			if err != nil {
				return err
			}
			return c.Print(entry, func(w io.Writer) { fmt.Fprintln(w, added(entry, args[0])) })
		}),
	}
	flags := add.Flags()
	flags.StringVar(&user, "chap-user", "", "CHAP user name of the initiator")
	flags.StringVar(&secretFile, "chap-secret-file", "", "file with its secret")
	flags.StringVar(&mutualUser, "mutual-user", "", "CHAP user name of the target")
	flags.StringVar(&mutualSecretFile, "mutual-secret-file", "", "file with its secret")
	add.MarkFlagsRequiredTogether("chap-user", "chap-secret-file")
	add.MarkFlagsRequiredTogether("mutual-user", "mutual-secret-file")

	list := &cobra.Command{
		Use: "list [IQN]", Short: "List ACL entries", Args: cobra.MaximumNArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			targets, err := selectTargets(ctx, node, args)
			if err != nil {
				return err
			}
			return printACLs(c, targets)
		}),
	}
	remove := &cobra.Command{
		Use: "remove IQN INITIATOR", Short: "Revoke an initiator's access and close its sessions", Args: cobra.ExactArgs(2),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if err := node.RemoveACL(ctx, args[0], args[1]); err != nil {
				return err
			}
			return c.Done("%s may no longer log in to %s.", args[1], args[0])
		}),
	}
	return cli.Group("acl", `Manage initiator access, which "target show" lists`, add, list, aclRotateCommand(c), remove)
}

func printACLs(c *cli.Env, targets []api.Target) error {
	type entry struct {
		Target string `json:"target"`
		api.ACL
	}
	entries := []entry{}
	for _, t := range targets {
		for _, a := range t.ACLs {
			entries = append(entries, entry{t.Name, a})
		}
	}
	return c.Print(entries, func(w io.Writer) {
		view.Row(w, "TARGET", "INITIATOR", "CHAP USER", "MUTUAL USER")
		for _, e := range entries {
			if e.Rotating {
				e.CHAPUser += " (rotating)"
			}
			view.Row(w, e.Target, e.Initiator, view.Dash(e.CHAPUser), view.Dash(e.MutualUser))
		}
	})
}

// added says what an entry that was added lets its initiator do, and what it changed.
func added(a api.ACL, target string) string {
	text := fmt.Sprintf("%s may log in to %s%s", a.Initiator, target, proof(a))
	switch old := a.Replaced; {
	case old == nil:
	case old.CHAPUser != "" && a.CHAPUser == "":
		text += "; this replaced its entry" + proof(*old) + ": it now needs no authentication"
	default:
		text += "; this replaced its entry" + proof(*old)
	}
	return text + "."
}
