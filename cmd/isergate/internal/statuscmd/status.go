// Package statuscmd has the commands that monitor a site: status, problem, events, job, dashboard, webhook
// and support-bundle.
package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

func StatusCommand(c *cli.Env) *cobra.Command {
	var wait time.Duration
	var check, ready bool
	cmd := &cobra.Command{
		Use: "status", Short: "Show the site's status; exit 0 if this node is serving", Args: cobra.NoArgs,
		Long: `Show the site's health, volumes and nodes, and the progress of long work such as restores.
The exit code is 0 if the node that answers is serving. In JSON, the totals of all nodes are in "site".

After a restart or a replacement, use --ready on that node. It asks only for the quorum, all copies of the
volumes, and the hosts' paths to a node that has just started, for which hosts get a minute. --check
asks for the health of the whole site, and so fails on any warning.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if check || ready { // a gateway that hangs must fail the check
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, wait+doctor.Timeout)
				defer cancel()
			}
			s, h, err := awaitStatus(ctx, c, node, wait, check, ready)
			if s.State == "" {
				return err
			}
			var site *siteStatus
			if h.Verdict != "" { // otherwise the node has just failed to describe its site
				site = askSite(ctx, c, node, s)
			}
			printErr := c.Print(struct {
				api.Status
				Verdict   api.Severity      `json:"verdict,omitempty"`
				Problems  []api.Problem     `json:"problems,omitzero"`
				Reach     []api.BucketReach `json:"reach,omitempty"`
				Site      *siteStatus       `json:"site,omitempty"`
				Readiness *api.Readiness    `json:"readiness,omitempty"`
			}{s, h.Verdict, h.Problems, h.Reach, site, h.Readiness}, func(w io.Writer) {
				printStatus(w, site.widen(s), h, c.Details)
				printSite(c, w, site, s.Member)
			})
			return cmp.Or(err, printErr)
		}),
	}
	cmd.Flags().BoolVar(&check, "check", false, "exit 1 if the gateway or its cluster has a problem other than a notice")
	cmd.Flags().BoolVar(&ready, "ready", false, "exit 1 unless the quorum, the copies and the hosts' paths are back; other problems do not count")
	cmd.Flags().Var(cli.NewDuration(&wait, 0), "wait", "wait up to this long for the gateway to serve, and for --check or --ready to pass")
	return c.WithDetails(cmd)
}

// awaitStatus asks until the node serves, and is healthy or ready if that is asked for, up to wait.
func awaitStatus(ctx context.Context, c *cli.Env, node *api.Client, wait time.Duration, check, ready bool) (api.Status, api.Health, error) {
	var waitsFor atomic.Pointer[string]
	waitsFor.Store(new("waiting for the gateway to serve"))
	if ready && wait > 0 {
		defer c.Progress(func() string { return "status: " + *waitsFor.Load() })()
	}
	for deadline := time.Now().Add(wait); ; {
		s, notServing := awaitServing(ctx, c, node, time.Until(deadline))
		if s.State == "" {
			return s, api.Health{}, notServing
		}
		h, err := doctor.Health(ctx, node)
		if !check && !ready {
			return s, h, notServing
		}
		if ready && err == nil && h.Readiness == nil {
			return s, h, errors.New("the gateway runs an older release, which does not report its readiness: use --check")
		}
		err = cmp.Or(notServing, err)
		if ready && err == nil && !h.Readiness.Ready {
			err = errors.New("not ready: " + view.Printable(strings.Join(h.Readiness.Pending, "; ")))
			waitsFor.Store(new(err.Error()))
		}
		if check {
			err = cmp.Or(problemsError(h), err)
		}
		if check && err == nil && time.Now().Before(deadline) && joinPending(ctx, node) {
			_ = backoff.Sleep(ctx, time.Second/4) // the next request reports the end of ctx
			continue
		}
		if left := time.Until(deadline); err == nil || left <= 0 || backoff.Sleep(ctx, min(left, time.Second)) != nil {
			return s, h, err
		}
	}
}

// joinPending reports whether a member still lacks its share of the votes or replicas.
func joinPending(ctx context.Context, node *api.Client) bool {
	s, err := node.Cluster(ctx)
	return s.JoinPending != "" || api.Unreachable(err) // a node restarts when it has joined
}

// problemsError has one line for each problem other than a notice.
func problemsError(h api.Health) (err error) {
	for _, p := range h.Problems {
		if p.Severity != api.SeverityNotice {
			err = errors.Join(err, fmt.Errorf("%s: %s %s", p.Code, view.Printable(p.Summary), view.Printable(p.Advice())))
		}
	}
	return err
}

// stateOf says whether a node serves, and if not, why.
func stateOf(s api.Status) string {
	switch {
	case s.Cluster == "" || s.State != api.Serving && s.State != api.NotServing:
		return s.State
	case s.Cluster == "cut off":
		return "not serving: no quorum"
	}
	return "not serving: its cluster membership is " + s.Cluster
}

// awaitServing asks until the node serves, up to wait.
func awaitServing(ctx context.Context, c *cli.Env, node *api.Client, wait time.Duration) (api.Status, error) {
	deadline := time.Now().Add(wait)
	for {
		s, err := node.Status(ctx)
		switch {
		case err != nil || stateOf(s) == api.Serving:
		case s.State == api.Expelled:
			err = api.Errorf(api.CodeUnavailable, "the gateway is not serving: it is no longer a cluster member, or is a copy of one: see \"isergate cluster list\"")
		default:
			err = api.Errorf(api.CodeUnavailable, "the gateway is %s", stateOf(s))
			if s.PeersUnreachable != "" && s.State == "starting" {
				err = fmt.Errorf("%w: no quorum", err)
			}
			if s.PeersUnreachable != "" {
				err = fmt.Errorf("%w; unreachable peers: %s", err, s.PeersUnreachable)
			}
		}
		if err == nil || api.CodeOf(err) != api.CodeUnavailable || time.Now().After(deadline) {
			return s, err
		}
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return s, ctx.Err()
		}
	}
}

// printStatus prints the state of a node, each line short enough to be read: what is longer is whole in JSON, "volume show" and "events".
func printStatus(w io.Writer, s api.Status, h api.Health, details bool) {
	row := func(w io.Writer, head string, value any) {
		view.Row(w, head, view.Shorten(api.ReadableURLs(fmt.Sprint(value)), 280))
	}
	var addresses []string
	for _, p := range s.Portals {
		text := p.Listen
		if p.Advertise != "" {
			text += " (advertised as " + p.Advertise + ")"
		}
		if p.Transport != config.TransportAuto {
			text += " (" + p.Transport + " only)"
		}
		addresses = append(addresses, text)
	}
	conditional := "conditional writes " + s.Bucket.Conditional
	if s.Bucket.Conditional == "" { // a node of a cluster asks when it has a volume to serve
		conditional = "not used by this node yet"
	}
	if s.Bucket.SingleWriter {
		conditional += ", single writer as configured"
	}
	s.VolumeStates = liveStates(s)
	var states []string
	total := 0
	for _, state := range slices.Sorted(maps.Keys(s.VolumeStates)) {
		text := fmt.Sprintf("%d %s", s.VolumeStates[state], state)
		if state == "standby" && s.Member && s.Cluster == "" {
			text += " for other nodes"
		}
		states = append(states, text)
		total += s.VolumeStates[state]
	}
	who := "this node"
	if s.Member {
		who = "every replica"
	}
	contract, backlog := contractOf(s, h.Problems), view.Forecast(s.Forecast, who)
	if n := s.VolumeStates[notReporting]; n > 0 {
		unknown := "unknown for " + units.Count(n, "volume") + "; otherwise "
		contract, backlog = unknown+contract, unknown+backlog
	}
	if s.Cluster != "" {
		contract, backlog = "unknown without quorum; this node serves no volumes", "unknown without quorum"
	}
	row(w, "State", stateOf(s))
	row(w, "Health", cmp.Or(h.Verdict, "unknown"))
	shown := slices.DeleteFunc(slices.Clone(h.Problems), func(p api.Problem) bool { return p.Dismissed })
	for _, p := range shown {
		row(w, "", fmt.Sprintf("%s: %s: %s", p.Severity, p.Title, view.Printable(p.Summary)))
	}
	if len(shown) > 0 {
		row(w, "", `next steps: "isergate problem list"`)
	}
	if s.PeersUnreachable != "" {
		row(w, "Unreachable peers", s.PeersUnreachable)
	}
	row(w, "Version", s.Version)
	row(w, "Node", strings.TrimSpace(s.Name+" "+s.Node))
	row(w, "Started", view.When(&s.Started))
	row(w, "Data directory", s.DataDir)
	row(w, "Bucket", fmt.Sprintf("%s (%s)", s.Bucket.URL, conditional))
	if len(s.Buckets) > 0 && s.Buckets[0].LastContact != nil {
		row(w, "Last contact", view.When(s.Buckets[0].LastContact))
	}
	printOtherBuckets(w, s.Buckets)
	for _, r := range h.Reach {
		if r.Mirror != "" {
			r.Summary = "mirror " + r.Mirror + ": " + r.Summary
		} else if r.Bucket != s.Bucket.URL {
			r.Summary = r.Bucket + ": " + r.Summary
		}
		row(w, "Versions", r.Summary)
	}
	row(w, "Portals", view.List(addresses))
	for _, link := range s.RDMA {
		row(w, "RDMA", link)
	}
	access := "by ACL entry"
	if s.Open {
		access = "open to every initiator"
	} else if len(s.OpenTargets) > 0 {
		access += ", but open to every initiator: " + strings.Join(s.OpenTargets, ", ")
	}
	row(w, "Access", access)
	row(w, "Volumes", fmt.Sprintf("%d (%s)", total, view.List(states)))
	if s.Trash != nil {
		row(w, "Trash", view.TrashLine(s.Trash))
	}
	row(w, "Durability", contract)
	row(w, "Dirty", view.Size(s.DirtyBytes))
	row(w, "Forecast", backlog)
	row(w, "Upload limit", view.DestageLimit(s.Destage))
	row(w, "Sessions", s.Sessions)
	if !details {
		row(w, "Events", `see "isergate events"`)
		return
	}
	for i, e := range s.Events {
		head := ""
		if i == 0 {
			head = "Events"
		}
		row(w, head, view.EventLine(e))
	}
	if len(s.Events) > 0 {
		row(w, "", `full list: "isergate events"`)
	}
}

// contractOf names the volumes that miss their levels or their recovery point.
func contractOf(s api.Status, problems []api.Problem) string {
	var parts []string
	if len(s.ContractUnmet) > 0 {
		parts = append(parts, "NOT MET by "+units.Names("volume", s.ContractUnmet))
	}
	missed := slices.Clone(s.RecoveryPointMissed)
	for _, p := range problems { // they cover the other nodes
		if p.Code == api.ProblemRecoveryPointMissed {
			missed = append(missed, p.LiveVolumes()...)
		}
	}
	if slices.Sort(missed); len(missed) > 0 {
		parts = append(parts, "recovery point MISSED by "+units.Names("volume", slices.Compact(missed)))
	}
	return cmp.Or(strings.Join(parts, "; "), "met by every volume")
}

// printOtherBuckets adds to the status the buckets that volumes use besides the configured one.
func printOtherBuckets(w io.Writer, buckets []api.BucketUse) {
	for _, b := range buckets {
		if b.Configured {
			continue
		}
		view.Row(w, "Other bucket", api.ReadableURLs(b.URL))
		view.Row(w, "", "WARNING: not the configured bucket, but used by "+view.Shorten(view.List(b.Volumes), 120))
		view.Row(w, "", `If the volumes belong there, set bucket.url to it and restart; otherwise see "isergate bucket repoint --help"`)
		if b.Since != nil {
			view.Row(w, "", view.Shorten("unreachable since "+view.When(b.Since)+": "+b.Error, 280))
		}
	}
}

// liveStates returns the number of volumes in each state, without the trash.
func liveStates(s api.Status) map[string]int {
	if s.Trash == nil {
		return s.VolumeStates
	}
	states := map[string]int{}
	for state, n := range s.VolumeStates {
		if n -= s.Trash.States[state]; n > 0 {
			states[state] = n
		}
	}
	return states
}
