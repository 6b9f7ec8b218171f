package configcmd

import (
	"context"
	"io"
	"regexp"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func TokenCommand(c *cli.Env) *cobra.Command {
	return cli.Group("token", "Manage API tokens", tokenCreateCommand(c), &cobra.Command{
		Use: "list", Short: "List API tokens", Args: cobra.NoArgs,
		RunE: cli.Shows(c, (*api.Client).AccessTokens, func(w io.Writer, tokens []api.AccessToken) {
			view.Row(w, "NAME", "ROLE", "CREATED", "EXPIRES", "PREFIX", "QUOTA", "CREATED BY", "LAST USED")
			for _, t := range tokens {
				view.Row(w, t.Name, t.Role, view.When(&t.Created), expiryOf(t), view.Dash(t.Scope.Prefix), quotaOf(t.Scope), creatorOf(t), lastUseOf(t))
			}
		}),
	}, &cobra.Command{
		Use: "revoke TOKEN-NAME", Short: "Revoke an API token", Args: cobra.ExactArgs(1),
		Long: `Revoke an API token, and stop its running imports and exports. Tokens that it has created stay valid.

A standby that was the active site has its own copy of the token. It drops that within seconds while it
follows this site. If it does not follow, revoke the token there too.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			if tokenSecret.MatchString(args[0]) { // the gateway would log it
				return api.Errorf(api.CodeInvalid, "this is a token's secret: use its name from \"isergate token list\"")
			}
			tokens, _ := node.AccessTokens(ctx) // first, because the caller may revoke its own token
			if err := node.RevokeAccessToken(ctx, args[0]); err != nil {
				return err
			}
			for _, t := range tokens {
				if t.CreatedBy == args[0] {
					c.Warn("token %s was created by %s, and stays valid", t.Name, t.CreatedBy)
				}
			}
			return c.Done("Token revoked.")
		}),
	})
}

var tokenSecret = regexp.MustCompile(`^isergate_[A-Z2-7]{26,}$`)
