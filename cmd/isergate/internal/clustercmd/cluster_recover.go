package clustercmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
)

func clusterRecoverCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover [FILE...]", Short: "Recover a cluster from its surviving nodes after permanent loss of quorum",
		Long: `Recover a cluster from its surviving nodes after a majority of voters is permanently lost. Stop the gateway on every
surviving node first. The command reads this node's data directory. Without --yes it only prints the plan.

If several nodes survive, run "isergate cluster recover --save FILE" on each of the others and pass those files to this
command. It compares the journals, selects the newest replica of each volume, and tells you if the recovery should run
on another node. The other nodes then leave the old cluster ("isergate cluster leave") and join the new one.`,
	}
	options := stoppedNode(c, cmd)
	var save string
	var yes bool
	cmd.Flags().StringVar(&save, "save", "", "only save this node's state to a file, for the node that runs the recovery")
	cmd.Flags().BoolVar(&yes, "yes", false, "perform the recovery")
	cmd.RunE = c.Does(func(ctx context.Context, args []string) error {
		o, done, err := options()
		if err != nil {
			return err
		}
		defer done()
		if save != "" {
			if yes || len(args) > 0 {
				return api.Errorf(api.CodeInvalid, "--save FILE cannot be combined with --yes or other files")
			}
			return saveRemains(ctx, c, o, save)
		}
		others := make([]gateway.Remains, len(args))
		for i, name := range args {
			text, err := textfile.ReadLimit(name, 64<<20)
			if err == nil {
				err = json.Unmarshal(text, &others[i])
			}
			if err == nil && others[i].Node == uuid.Nil {
				err = errors.New("the node identity is missing")
			}
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%s was not written by \"isergate cluster recover --save\": %w", name, err)
			}
		}
		r, err := gateway.RecoverCluster(ctx, o, others, yes)
		if err != nil {
			return err
		}
		return c.Print(r, func(w io.Writer) { printRecovery(w, r) })
	})
	return cmd
}

// stoppedNode adds the flags that name a gateway which does not run, and returns what reads them.
// Until its caller calls done, new files belong to that gateway's user.
func stoppedNode(c *cli.Env, cmd *cobra.Command) func() (_ gateway.Options, done func(), _ error) {
	var file, dataDir string
	cmd.Flags().StringVar(&file, "config", "", "configuration file of the gateway")
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data directory of the gateway (default ./"+config.DefaultDataDir+")")
	return func() (gateway.Options, func(), error) {
		if file == "" && dataDir == "" && !cli.Exists(config.DefaultDataDir) && cli.Installed() {
			return gateway.Options{}, nil, api.Errorf(api.CodeNotFound, "./%s does not exist: for the installed service, add --config %s", config.DefaultDataDir, cli.PackagedConfig)
		}
		c.DefaultToServiceEnvironment()
		var f config.Flags
		if dataDir != "" {
			f.DataDir = &dataDir
		}
		settings, err := cli.LoadConfig(file, f)
		if err != nil {
			return gateway.Options{}, nil, api.Errorf(api.CodeInvalid, "%w", err)
		}
		log := slog.New(slog.NewTextHandler(c.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
		return gateway.Options{Config: settings, Logger: log}, c.CreateAsOwner(&settings, file), nil
	}
}

func saveRemains(ctx context.Context, c *cli.Env, o gateway.Options, name string) error {
	r, err := gateway.ReadRemains(ctx, o)
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = os.WriteFile(name, append(text, '\n'), 0o600)
	}
	if err != nil {
		return err
	}
	return c.Done("Saved this node's state to %s: pass it to \"isergate cluster recover\" on the node that runs the recovery.", name)
}

func printRecovery(w io.Writer, r gateway.Recovery) {
	names := func(nodes []gateway.RecoveredNode) string {
		var all []string
		for _, n := range nodes {
			all = append(all, fmt.Sprintf("%s (%s)", n.ID.String()[:8], n.Address))
		}
		return view.List(all)
	}
	at := func(t time.Time) string { return view.When(&t) }
	view.Row(w, "Recovering node", names([]gateway.RecoveredNode{r.Node}))
	view.Row(w, "Cluster state up to", at(r.Until))
	view.Row(w, "Other survivors", names(r.Others))
	view.Row(w, "Lost nodes", names(r.Lost))
	fmt.Fprintln(w)
	waiting, reasons := map[string][]string{}, []string(nil)
	view.Row(w, "VOLUME", "RECOVERABLE", "NEWEST COPY AT", "LSN", "LAST WRITE", "IN THE BUCKET")
	for _, v := range r.Volumes {
		goes := "yes"
		if v.Waits != "" {
			if goes = "no"; waiting[v.Waits] == nil {
				reasons = append(reasons, v.Waits)
			}
			waiting[v.Waits] = append(waiting[v.Waits], v.Name)
		}
		if v.Node == uuid.Nil {
			view.Row(w, v.Name, goes, "-", "-", "-", v.BucketLSN)
			continue
		}
		view.Row(w, v.Name, goes, v.Node.String()[:8], v.LSN, at(v.Time), v.BucketLSN)
	}
	fmt.Fprintln(w, "\nWrites may be missing if only the lost nodes acknowledged them. Each volume therefore gets a new generation, and its first flush fails.")
	for _, why := range reasons {
		fmt.Fprintf(w, "Not recovered: %s. %s\n", strings.Join(waiting[why], ", "), why)
	}
	if len(r.Awaited) > 0 {
		fmt.Fprintf(w, "An earlier recovery selected replicas on %s that have not been used yet. If that node survives, repeat this command with its file; otherwise those volumes use older replicas or stay offline.\n", names(r.Awaited))
	}
	if !r.Done {
		fmt.Fprintln(w, "Nothing was changed. To recover, repeat the command with --yes.")
		return
	}
	fmt.Fprintln(w, "Done. Start the gateway of this node.")
	if len(r.Others) > 0 {
		fmt.Fprintln(w, `On each other surviving node, run "isergate cluster leave", start its gateway, and run "isergate cluster join TOKEN" with a token from this node.`)
	}
	if len(r.Lost) > 0 {
		fmt.Fprintln(w, `Lost nodes are marked as draining. Run "isergate cluster remove NODE" to remove one, or "isergate cluster drain --undo NODE" if it rejoins.`)
	}
}
