package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

var tokenSecret = regexp.MustCompile(`^isergate_[A-Z2-7]{26,}$`)

func (c *cli) token() *cobra.Command {
	return group("token", "Manage API tokens", c.tokenCreate(), &cobra.Command{
		Use: "list", Short: "List API tokens", Args: cobra.NoArgs,
		RunE: shows(c, (*api.Client).AccessTokens, func(w io.Writer, tokens []api.AccessToken) {
			row(w, "NAME", "ROLE", "CREATED", "EXPIRES", "PREFIX", "QUOTA", "CREATED BY", "LAST USED")
			for _, t := range tokens {
				row(w, t.Name, t.Role, when(&t.Created), expiryOf(t), dash(t.Scope.Prefix), quotaOf(t.Scope), creatorOf(t), lastUseOf(t))
			}
		}),
	}, &cobra.Command{
		Use: "revoke TOKEN-NAME", Short: "Revoke an API token", Args: cobra.ExactArgs(1),
		Long: `Revoke an API token, and stop its running imports and exports. Tokens that it has created stay valid.

A standby that was the active site has its own copy of the token. It drops that within seconds while it
follows this site. If it does not follow, revoke the token there too.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			if tokenSecret.MatchString(args[0]) { // the gateway would log it
				return api.Errorf(api.CodeInvalid, "this is a token's secret: use its name from \"isergate token list\"")
			}
			tokens, _ := node.AccessTokens(ctx) // first, because the caller may revoke its own token
			if err := node.RevokeAccessToken(ctx, args[0]); err != nil {
				return err
			}
			for _, t := range tokens {
				if t.CreatedBy == args[0] {
					c.warn("token %s was created by %s, and stays valid", t.Name, t.CreatedBy)
				}
			}
			return c.done("Token revoked.")
		}),
	})
}

func (c *cli) tokenCreate() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create TOKEN-NAME", Short: "Create an API token and print its secret", Args: cobra.ExactArgs(1),
		Long: `Create an API token and print its secret. Only a hash is stored, so it cannot be shown again.

A viewer reads. An operator also manages volumes, targets and ACLs, and drains nodes. An admin also
manages tokens, membership, buckets, restores and the configuration, and reads the audit log.

With --prefix, the token manages only the volumes whose names begin with it, with their snapshots and
attachments. It sees nothing else.

A snapshotter is for a host that takes snapshots of its own disks, and needs --prefix. It reads, and
takes and deletes only the snapshots whose names begin with "frozen-".`,
	}
	role := cmd.Flags().String("role", string(api.RoleViewer), "viewer, snapshotter, operator or admin")
	restrict := restrictionFlags(cmd)
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		r := api.CreateAccessToken{Name: args[0], Role: api.Role(*role)}
		if err := restrict(&r); err != nil {
			return err
		}
		t, err := node.CreateAccessToken(ctx, r)
		if err != nil {
			return err
		}
		if r.Scope.Prefix != "" && !cmd.Flags().Changed("role") {
			c.warn("token %s has the default role, viewer, and cannot create volumes: a driver needs --role operator", r.Name)
		}
		if t.OutlivesCreator {
			c.warn("token %s stays valid after your token, %s, expires", t.Name, t.CreatedBy)
		}
		return c.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Secret) })
	})
	return cmd
}

func (c *cli) audit() *cobra.Command {
	return &cobra.Command{
		Use: "audit", Short: "Show who changed what, on all nodes, newest last", Args: cobra.NoArgs,
		RunE: shows(c, gathered(c, (*api.Client).ClusterAudit), func(w io.Writer, log []api.AuditEntry) {
			row(w, "TIME", "NODE", "WHO", "FROM", "ACTION", "OUTCOME", "PATH", "REQUEST")
			for _, e := range log {
				if e.Outcome == "lost" {
					e.Outcome = fmt.Sprintf("%d lost", e.Omitted)
				} else if e.Omitted > 0 {
					e.Outcome += fmt.Sprintf(" (and %d unrecorded)", e.Omitted)
				}
				row(w, when(&e.Time), c.nameOf(e.Node), e.Principal, dash(cmp.Or(e.Remote, e.User)), e.Action, e.Outcome, e.Path, dash(strings.TrimSpace(e.Request+" "+e.Changes)))
			}
		}),
	}
}
