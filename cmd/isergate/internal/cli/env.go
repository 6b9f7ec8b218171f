// Package cli has Env, the environment that every command takes: the global flags, the connection to a
// gateway, output, progress, and the installed service. General flag types also belong here. It knows no command.
package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
)

// Failure marks an error of a command that was understood and did not succeed.
type Failure struct{ Err error }

func (f Failure) Error() string { return f.Err.Error() }

// Unwrap returns the error itself.
func (f Failure) Unwrap() error { return f.Err }

// Env is one run of the program.
type Env struct {
	Stdout, Stderr io.Writer
	Release        string // the program's version

	API       string
	NameOf    func(node string) string // set while a command talks to a gateway
	APIGiven  func() bool              // by a flag or the environment
	toService func() bool              // see packaged
	inspects  bool                     // the command changes nothing
	TokenFile string
	CAFile    string
	Output    string
	Details   bool          // see WithDetails
	waitLimit time.Duration // see waitFlag

	mu        sync.Mutex // guards lineShown and writes to stderr
	lineShown bool       // the terminal shows an updating line

	ExplainsQuorum bool // the output says that there is no quorum, so no warning has to
}

// Does makes a command's function of f.
func (c *Env) Does(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if c.Output != "table" && c.Output != "json" {
			return fmt.Errorf("--output %s: use table or json", c.Output)
		}
		if err := c.limitWait(cmd.Context(), func(ctx context.Context) error { return f(ctx, args) }); err != nil {
			return Failure{err}
		}
		return nil
	}
}

// Asks makes a command's function of f, which talks to a node.
func (c *Env) Asks(f func(ctx context.Context, node *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return c.Does(func(ctx context.Context, args []string) error {
		node, err := c.Connect()
		if err != nil {
			return err
		}
		defer node.Close()
		c.NameOf = nodeNames(ctx, node)
		err = f(ctx, node, args)
		if node.Stale() && !c.ExplainsQuorum && (err == nil || api.CodeOf(err) == api.CodeNotFound) {
			c.Warn(`no quorum: this answer may be out of date; see "isergate cluster list"`)
		}
		if LacksRoute(err) {
			return fmt.Errorf("the gateway runs an older release (%w): restart it with the new binary", err)
		}
		return err
	})
}

// LacksRoute reports whether the gateway is too old for a request. Release 0.1.0 sends no reasons.
func LacksRoute(err error) bool {
	return api.CodeOf(err) == api.CodeNotFound && (api.ReasonOf(err) == api.ReasonRouteNotFound || strings.HasPrefix(err.Error(), "no such call"))
}

// ShowsNamed makes a command's function that prints the reply to one request about its argument.
func ShowsNamed[T any](c *Env, ask func(*api.Client, context.Context, string) (T, error), table func(io.Writer, T)) func(*cobra.Command, []string) error {
	return c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		reply, err := ask(node, ctx, cmp.Or(args...))
		if err != nil {
			return err
		}
		return c.Print(reply, func(w io.Writer) { table(w, reply) })
	})
}

// Shows is ShowsNamed for a command without arguments.
func Shows[T any](c *Env, ask func(*api.Client, context.Context) (T, error), table func(io.Writer, T)) func(*cobra.Command, []string) error {
	return ShowsNamed(c, func(node *api.Client, ctx context.Context, _ string) (T, error) { return ask(node, ctx) }, table)
}

// Acts makes a command's function that sends one request about its argument, which done formats.
func (c *Env) Acts(do func(*api.Client, context.Context, string) error, done string) func(*cobra.Command, []string) error {
	return c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if err := do(node, ctx, args[0]); err != nil {
			return err
		}
		return c.Done(done, args[0])
	})
}

// Connect makes the client that the flags and the environment describe.
func (c *Env) Connect() (*api.Client, error) {
	token := []byte(os.Getenv("ISERGATE_TOKEN"))
	if c.TokenFile != "" {
		text, err := textfile.Read(c.TokenFile)
		if err != nil {
			return nil, api.Errorf(api.CodeInvalid, "--token-file: %w", err)
		}
		token = text
	}
	return c.NewClient(c.address(), api.ClientOptions{Token: CleanToken(token), CAFile: cmp.Or(c.CAFile, os.Getenv("ISERGATE_API_CA"))})
}

// nodeNames returns a function that names nodes by their IDs. It asks for the names when it is first
// called, and uses the short ID of a node that has none.
func nodeNames(ctx context.Context, node *api.Client) func(id string) string {
	names := sync.OnceValue(func() map[string]string {
		all := map[string]string{}
		s, _ := node.Status(ctx)
		all[s.Node] = s.Name
		cluster, _ := node.Cluster(ctx)
		for _, n := range cluster.Nodes {
			all[n.ID] = n.Name
		}
		return all
	})
	return func(id string) string { return cmp.Or(names()[id], view.ShortID(id)) }
}
