package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
)

// notReporting is the state under which "status" counts a volume whose owner did not answer.
const notReporting = "not reporting"

// listedOperations is how many operations "status" lists without --details.
const listedOperations = 10

// siteStatus is the part of "status" that describes all nodes. Its totals leave out those that did not answer.
type siteStatus struct {
	Nodes         []api.NodeOverview   `json:"nodes"`
	Survives      *api.ClusterSurvival `json:"survives,omitempty"`
	Incomplete    bool                 `json:"incomplete,omitempty"`
	VolumeStates  map[string]int       `json:"volume_states"`
	ContractUnmet []string             `json:"contract_unmet"`
	DirtyBytes    int64                `json:"dirty_bytes"`
	RPOSeconds    float64              `json:"rpo_seconds"`
	FullInSeconds *float64             `json:"full_in_seconds,omitempty"`
	Sessions      int                  `json:"sessions"`
	Operations    []api.Operation      `json:"operations"`
	Trash         *api.TrashSummary    `json:"trash,omitempty"`

	events []api.Event
}

// askSite returns nil if the node cannot describe its site. That does not change the exit code.
func askSite(ctx context.Context, c *cli.Env, node *api.Client, s api.Status) *siteStatus {
	ctx, cancel := context.WithTimeout(ctx, doctor.Timeout)
	defer cancel()
	o, err := node.Overview(ctx)
	if err == nil {
		return summarizeSite(o)
	}
	if s.Member && stateOf(s) == api.Serving {
		c.Warn("this status covers only one node: %v", err)
	}
	return nil
}

func summarizeSite(o api.Overview) *siteStatus {
	site := &siteStatus{
		Nodes: o.Nodes, Survives: o.Survives, Incomplete: o.Incomplete, Operations: o.Operations, events: o.Events,
		VolumeStates: map[string]int{}, ContractUnmet: []string{},
	}
	for _, n := range o.Nodes {
		if n.Status != nil {
			site.Sessions += n.Status.Sessions
		}
	}
	if o.Trash != nil {
		site.Trash = new(*o.Trash)
		site.Trash.States = map[string]int{} // as the owners see them
	}
	for _, v := range o.Volumes {
		if v.Stale || v.State == "standby" { // its owner does not serve it yet
			v.State = notReporting
		}
		site.VolumeStates[v.State]++
		if v.Trashed && site.Trash != nil {
			site.Trash.States[v.State]++
		}
		if v.State == notReporting {
			continue
		}
		site.DirtyBytes += v.DirtyBytes
		site.RPOSeconds = max(site.RPOSeconds, v.RPOSeconds)
		if v.FullInSeconds != nil {
			site.FullInSeconds = new(min(*v.FullInSeconds, *cmp.Or(site.FullInSeconds, v.FullInSeconds)))
		}
		if !v.ContractMet && !v.Trashed {
			site.ContractUnmet = append(site.ContractUnmet, v.Name)
		}
	}
	return site
}

// widen replaces a member's own figures with the site's, for the table.
func (site *siteStatus) widen(s api.Status) api.Status {
	if site == nil || !s.Member || s.Cluster != "" {
		return s
	}
	s.VolumeStates, s.ContractUnmet, s.Sessions, s.Events = site.VolumeStates, site.ContractUnmet, site.Sessions, site.events
	s.Trash = site.Trash
	// The overview is cached briefly, so the node may know of newer writes.
	s.DirtyBytes = max(s.DirtyBytes, site.DirtyBytes)
	s.Forecast = api.Forecast{RPOSeconds: max(s.Forecast.RPOSeconds, site.RPOSeconds), FullInSeconds: site.FullInSeconds}
	site.addRates(&s.Forecast)
	return s
}

// addRates adds the nodes' rates, and the time that the slowest needs to upload its backlog.
func (site *siteStatus) addRates(f *api.Forecast) {
	var written, uploaded, drainedIn float64
	drains := true
	for _, n := range site.Nodes {
		if n.Status == nil {
			continue
		}
		own := n.Status.Forecast
		if own.WriteBytesPerSecond != nil && own.DestageBytesPerSecond != nil {
			written, uploaded = written+*own.WriteBytesPerSecond, uploaded+*own.DestageBytesPerSecond
			f.WriteBytesPerSecond, f.DestageBytesPerSecond = &written, &uploaded
		}
		if own.DrainedInSeconds != nil {
			drainedIn = max(drainedIn, *own.DrainedInSeconds)
		} else if own.RPOSeconds > 0 {
			drains = false
		}
	}
	if drains && drainedIn > 0 {
		f.DrainedInSeconds = &drainedIn
	}
}

// printSite adds a cluster's nodes, and any long work, below the status.
func printSite(c *cli.Env, w io.Writer, site *siteStatus, member bool) {
	if site == nil {
		return
	}
	if member {
		fmt.Fprintln(w)
		view.PrintNodes(w, site.Nodes, site.Survives)
		if site.Incomplete {
			fmt.Fprintln(w, "The list is incomplete until this node is part of a quorum.")
		}
	}
	shown := slices.Clone(site.Operations)
	if !c.Details {
		shown = slices.DeleteFunc(shown, func(op api.Operation) bool { return op.State == "done" })
	}
	if len(shown) == 0 {
		return
	}
	fmt.Fprintln(w)
	if c.Details || len(shown) <= listedOperations {
		printOperations(c, w, shown)
		return
	}
	printOperations(c, w, shown[:listedOperations])
	fmt.Fprintf(w, "--details lists %d more.\n", len(shown)-listedOperations)
}

func printOperations(c *cli.Env, w io.Writer, all []api.Operation) {
	view.Row(w, "KIND", "NODE", "VOLUME", "STATE", "PROGRESS", "ERROR")
	for _, op := range all {
		view.Row(w, op.Kind, c.NameOf(op.Node), view.Dash(op.Volume), op.State, view.ProgressOf(op), view.Dash(op.Error))
	}
}
