package gateway

import (
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/standby"
)

// repairActions replace a node and rebuild a site.
func repairActions() []simAction {
	replaceable := func(t simTurn) bool {
		return t.isCluster() && t.site.state.Level >= 6 && !t.site.impaired() && len(t.site.drained) == 0
	}
	return []simAction{
		{"joinCluster", themeCluster, when(replaceable, 0.6, 0), simTurn.replaceNode},
		{"promoteSite", themeRestore, func(t simTurn) float64 {
			if t.site.state.Level < 6 || len(t.absentVolumes()) == 0 {
				return 0.01
			}
			return either(t.hasVolumes() || t.follows(), 0.3, t.restoreWeight())
		}, simTurn.rebuildSite},
	}
}

// replaceNode gives a node new disks. The first attempt may be interrupted, and lose those too.
func (t simTurn) replaceNode() {
	time.Sleep(5 * time.Second) // writes acknowledged below quorum reach the replicas
	n := oneOf(t.simulation, t.site.nodes...)
	g, live := n.gateway(), oneOf(t.simulation, except(t.site.nodes, n)...)
	if t.site.impaired() || t.site.redundant() != nil { // the step's own crash has come
		return
	}
	old, interruptions := g.catalog.State().Node.String(), oneOf(t.simulation, 0, 0, 1, 2)
	t.did(nil, n.name, "with interruptions:", interruptions)
	for attempt := 0; attempt <= interruptions; attempt++ {
		if n.crash(); attempt == 0 || t.chance(0.5) {
			n.wipe()
			t.joinInPlace(n, live, either(attempt == 0, old, n.name))
		}
		noError(t.t, n.start())
		time.Sleep(t.soon())
	}
	if slices.ContainsFunc(t.site.copies, (*modelCopy).mayFail) { // a fenced volume gets no new replica, so the join stays pending
		time.Sleep(time.Minute)
		return
	}
	t.mustSucceed("the replacement", n.whole)
	t.mustSucceed("redundancy after a replacement", t.site.redundant)
	t.counts["replaced nodes"]++
}

// joinInPlace sets a wiped node up anew, or starts it with its old configuration and joins it by hand.
func (t simTurn) joinInPlace(n, live *simNode, old string) {
	if n.cfg.Cluster.TokenFile != "" || t.chance(0.6) {
		t.mustSucceed("init --join --replace", func() error { return n.initToReplace(live, old) })
		return
	}
	noError(t.t, n.start())
	t.mustSucceed("cluster join --replace", func() error {
		token, err := live.client.NewToken(t.t.Context(), api.NewToken{})
		if err != nil {
			return err
		}
		return n.client.JoinCluster(t.t.Context(), api.JoinCluster{Token: token.Token, Replace: old})
	})
}

func (t simTurn) mustSucceed(what string, f func() error) {
	if err := retrySimulated(f); err != nil {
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
		records, err := standby.ReadRecords(t.ctx, c.bucket.shared.raw(), &t.site.nodes[0].gateway().keys)
		if !slices.ContainsFunc(records, func(r *standby.Record) bool {
			return len(r.Export.Targets) == len(state.Targets) && slices.ContainsFunc(r.Volumes, func(v standby.Volume) bool { return v.ID.String() == c.id && v.Name == c.listed.Name })
		}) {
			return fmt.Errorf("no record in bucket %s has %s and its site's %d targets: %v, %v", c.bucket.name, c, len(state.Targets), records, err)
		}
		t.counts["check: the site's record is current"]++
	}
	return nil
}
