package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/standby"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// repairActions replace a node and rebuild a site.
func repairActions() []simAction {
	replaceable := func(t simTurn) bool {
		return t.isCluster() && t.site.state.Level >= 6 && !t.site.impaired() && len(t.site.drained) == 0
	}
	isPartial := func(v *modelVolume) bool { return v.copies[len(v.copies)-1].listed.UnfinishedImport != nil }
	return []simAction{
		{"joinCluster", themeCluster, when(replaceable, 0.6, 0), simTurn.replaceNode},
		{"promoteSite", themeRestore, func(t simTurn) float64 {
			if t.site.state.Level < 6 || len(t.absentVolumes()) == 0 {
				return 0.01
			}
			return Either(t.hasVolumes() || t.follows(), 0.3, t.restoreWeight()) * Either(slices.ContainsFunc(t.absentVolumes(), isPartial), 3.0, 1)
		}, simTurn.rebuildSite},
	}
}

// replaceNode gives a node new disks. The first attempt may be interrupted, and lose those too.
func (t simTurn) replaceNode() {
	time.Sleep(5 * time.Second) // writes acknowledged below quorum reach the replicas
	n := oneOf(t.simulation, t.site.Nodes...)
	g, live := n.Gateway(), oneOf(t.simulation, except(t.site.Nodes, n)...)
	if t.site.impaired() || t.site.Redundant() != nil { // the step's own crash has come
		return
	}
	old, interruptions := g.Parts.Catalog.State().Node.String(), oneOf(t.simulation, 0, 0, 1, 2)
	t.did(nil, n.Name, "with interruptions:", interruptions)
	defer t.site.noteNodeFault()
	for attempt := 0; attempt <= interruptions; attempt++ {
		if n.Crash(); attempt == 0 || t.chance(0.5) {
			n.Wipe()
			t.joinInPlace(n, live, Either(attempt == 0, old, n.Name))
		}
		NoError(t.t, n.Start())
		time.Sleep(t.soon())
	}
	if slices.ContainsFunc(t.site.copies, (*modelCopy).mayFail) { // a fenced volume gets no new replica, so the join stays pending
		time.Sleep(time.Minute)
		return
	}
	t.mustSucceed("the replacement", n.Whole)
	t.mustSucceed("redundancy after a replacement", t.site.Redundant)
	t.counts["replaced nodes"]++
}

// joinInPlace sets a wiped node up anew, or starts it with its old configuration and joins it by hand.
func (t simTurn) joinInPlace(n, live *SimNode, old string) {
	if n.Cfg.Cluster.TokenFile != "" || t.chance(0.6) {
		t.mustSucceed("init --join --replace", func() error { return n.InitToReplace(live, old) })
		return
	}
	NoError(t.t, n.Start())
	t.mustSucceed("cluster join --replace", func() error {
		token, err := live.Client.NewToken(t.t.Context(), api.NewToken{})
		if err != nil {
			return err
		}
		return n.Client.JoinCluster(t.t.Context(), api.JoinCluster{Token: token.Token, Replace: old})
	})
}

func (t simTurn) mustSucceed(what string, f func() error) {
	if err := RetrySimulated(f); err != nil {
		t.failf("%s: %v", what, err)
	}
}

func (t simTurn) rebuildSite() {
	b, role := oneOf(t.simulation, t.buckets[:]...), t.site.state.Standby
	if role.Role == catalog.Promoting {
		b = t.bucketAt(role.URL)
	}
	r := api.PromoteSite{Force: t.chance(0.5), Rebuild: &api.RebuildSite{From: b.url, Standalone: true}}
	if _, result, err := t.takeOver(b, r); err == nil && len(result.Volumes) > 0 {
		t.counts["rebuilt sites"]++
		t.counts["imports that a rebuild has taken over"] += strings.Count(strings.Join(result.Warnings, "\n"), "was unfinished: repeat it")
	}
	b.rebuilt = true
}

// checkRecord checks that a calm site's record lists what the site has in its bucket.
func (t simTurn) checkRecord() error {
	state := t.site.state
	if role := state.Standby.Role; state.Level < 6 || role != "" && role != catalog.Publishing {
		return nil
	}
	for _, c := range t.site.copies {
		if c.bucket.rolledBack || c.bucket.rebuilt || c.leaving || c.mayPurge() || c.listed.State != "available" {
			continue
		}
		records, err := standby.ReadRecords(t.ctx, c.bucket.shared.Raw(), t.site.Nodes[0].Gateway().Parts.Keys)
		if !slices.ContainsFunc(records, func(r *standby.Record) bool {
			return len(r.Export.Targets) == len(state.Targets) && slices.ContainsFunc(r.Volumes, func(v standby.Volume) bool { return v.ID.String() == c.id && v.Name == c.listed.Name })
		}) {
			return fmt.Errorf("no record in bucket %s has %s and its site's %d targets: %v, %v", c.bucket.name, c, len(state.Targets), records, err)
		}
		t.counts["check: the site's record is current"]++
	}
	return nil
}
