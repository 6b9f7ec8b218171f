package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
)

// stoppedNode adds the flags that name a gateway which does not run, and returns what reads them.
func (c *cli) stoppedNode(cmd *cobra.Command) func() (gateway.Options, error) {
	var file, dataDir string
	cmd.Flags().StringVar(&file, "config", "", "configuration file of the gateway")
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data directory of the gateway (default ./"+config.DefaultDataDir+")")
	return func() (gateway.Options, error) {
		var f config.Flags
		if dataDir != "" {
			f.DataDir = &dataDir
		}
		settings, err := config.Load(file, f)
		if err != nil {
			return gateway.Options{}, api.Errorf(api.CodeInvalid, "%w", err)
		}
		return gateway.Options{Config: settings, Logger: slog.New(slog.NewTextHandler(c.stderr, &slog.HandlerOptions{Level: slog.LevelError}))}, nil
	}
}

func (c *cli) clusterRecover() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover [FILE...]", Short: "Go on with the nodes that are left, after a majority was lost for good",
		Long: `Go on with the nodes that are left, after a majority of those that vote was lost for good. The gateways of all of them are
stopped, and the command reads the data directory of this one. Without --yes it changes nothing, and says what it would do.

If several nodes are left, "isergate cluster recover --save FILE" on each writes down what it holds. The recovery gets these
files: it compares the journals, and each volume goes on with the newest. It says so if another node is the better one to
recover on. The others then leave the old cluster ("isergate cluster leave"), and join the new one.`,
	}
	options := c.stoppedNode(cmd)
	var save string
	var yes bool
	cmd.Flags().StringVar(&save, "save", "", "write down what this node holds, for the node that recovers the cluster, and do nothing else")
	cmd.Flags().BoolVar(&yes, "yes", false, "do it")
	cmd.RunE = c.does(func(ctx context.Context, args []string) error {
		o, err := options()
		if err != nil {
			return err
		}
		if save != "" {
			if yes || len(args) > 0 {
				return api.Errorf(api.CodeInvalid, "--save FILE goes alone: it changes nothing")
			}
			return c.saveRemains(ctx, o, save)
		}
		others := make([]gateway.Remains, len(args))
		for i, name := range args {
			text, err := textfile.ReadLimit(name, 64<<20)
			if err == nil {
				err = json.Unmarshal(text, &others[i])
			}
			if err == nil && others[i].Node == uuid.Nil {
				err = errors.New("it names no node")
			}
			if err != nil {
				return api.Errorf(api.CodeInvalid, "%s is no file that \"isergate cluster recover --save\" has written: %w", name, err)
			}
		}
		r, err := gateway.RecoverCluster(ctx, o, others, yes)
		if err != nil {
			return err
		}
		return c.print(r, func(w io.Writer) { printRecovery(w, r) })
	})
	return cmd
}

func (c *cli) saveRemains(ctx context.Context, o gateway.Options, name string) error {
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
	return c.done("What this node holds is written down in %s: give it to \"isergate cluster recover\" on the node that is to go on.", name)
}

func printRecovery(w io.Writer, r gateway.Recovery) {
	names := func(nodes []gateway.RecoveredNode) string {
		var all []string
		for _, n := range nodes {
			all = append(all, fmt.Sprintf("%s (%s)", n.ID.String()[:8], n.Address))
		}
		return list(all)
	}
	at := func(t time.Time) string { return when(&t) }
	row(w, "This node goes on", names([]gateway.RecoveredNode{r.Node}))
	row(w, "Knows the cluster until", at(r.Until))
	row(w, "Left too", names(r.Others))
	row(w, "Given up", names(r.Lost))
	fmt.Fprintln(w)
	waiting, reasons := map[string][]string{}, []string(nil)
	row(w, "VOLUME", "GOES ON", "NEWEST COPY AT", "LSN", "LAST WRITE", "IN THE BUCKET")
	for _, v := range r.Volumes {
		goes := "yes"
		if v.Waits != "" {
			if goes = "no"; waiting[v.Waits] == nil {
				reasons = append(reasons, v.Waits)
			}
			waiting[v.Waits] = append(waiting[v.Waits], v.Name)
		}
		if v.Node == uuid.Nil {
			row(w, v.Name, goes, "-", "-", "-", v.BucketLSN)
			continue
		}
		row(w, v.Name, goes, v.Node.String()[:8], v.LSN, at(v.Time), v.BucketLSN)
	}
	fmt.Fprintln(w, "\nWrites may be missing that nodes which are given up have acknowledged without those that are left. So each volume gets a new generation, and its first flush fails.")
	for _, why := range reasons {
		fmt.Fprintf(w, "Not going on: %s. %s\n", strings.Join(waiting[why], ", "), why)
	}
	if len(r.Awaited) > 0 {
		fmt.Fprintf(w, "An earlier recovery has chosen copies of %s, which have not been used yet. If it is left, repeat this command with its file: without it those volumes go on with older copies, or wait.\n", names(r.Awaited))
	}
	if !r.Done {
		fmt.Fprintln(w, "Nothing was changed. To do it: the same command with --yes.")
		return
	}
	fmt.Fprintln(w, "Done. Start the gateway of this node.")
	if len(r.Others) > 0 {
		fmt.Fprintln(w, `On each other node that is left: "isergate cluster leave", start its gateway, and "isergate cluster join TOKEN" with a token from here.`)
	}
	if len(r.Lost) > 0 {
		fmt.Fprintln(w, `Nodes that are given up are draining: "isergate cluster remove NODE" ends that, "isergate cluster undrain NODE" if one comes back and joins.`)
	}
}

func (c *cli) clusterLeave() *cobra.Command {
	cmd := &cobra.Command{
		Use: "leave", Short: "Have this node, whose gateway is stopped, forget its cluster, so that it can join again", Args: cobra.NoArgs,
		Long: `Have this node, whose gateway is stopped, forget its cluster, so that it can join again as the same node, with the copies of
volumes that it holds: after the others were recovered without it, or when its log of the cluster is damaged.`,
	}
	options := c.stoppedNode(cmd)
	cmd.RunE = c.does(func(context.Context, []string) error {
		o, err := options()
		if err != nil {
			return err
		}
		kept, err := gateway.LeaveCluster(o)
		if err != nil {
			return err
		}
		return c.done("This node is in no cluster any more. Start its gateway, and bring it into one: isergate cluster join TOKEN\n"+
			"What it knew of the old cluster is kept in %s: delete that when the node has joined. To take the command back, copy the file \"identity\" from there into %s before the gateway is started.", kept, filepath.Dir(kept))
	})
	return cmd
}
