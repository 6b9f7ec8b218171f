package simulation

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// changeSettings leaves out the settings that change what the model expects.
func (t simTurn) changeSettings() {
	if t.chance(0.25) {
		r := oneOf(t.simulation, S3Key(WrongS3Key), Setting("cache.journal=1"), Setting("scrub.read_period=6m"))
		if t.did(ErrorOf(t.api.ChangeSettings(t.ctx, r)), r.Set) {
			t.failf("a mistake was accepted: %+v", r)
		}
		return
	}
	r := oneOf(t.simulation, S3Key(t.newName("key")), Setting("cost.egress_per_gib=0"), Setting("cost.egress_per_gib=0.2", "destage.rate=50MiB/s"),
		Setting("cache.read_cache=96MiB", "cache.destage_parallel=2"), api.ChangeSettings{Unset: []string{"cost.egress_per_gib", "cache.read_cache", config.S3Key}})
	if !t.did(ErrorOf(t.api.ChangeSettings(t.ctx, r)), r.Set, r.Unset) {
		return
	}
	values, err := t.api.NodeSettings(t.ctx)
	atWitness := slices.ContainsFunc(t.site.Nodes, func(n *SimNode) bool { return n.Client == t.api && n.Cfg.Cluster.Witness })
	for key, want := range r.Set {
		if key == "cache.read_cache" && atWitness {
			want = "0B"
		}
		if err == nil && values[key].Value != want {
			t.failf("%s was set to %s, but is %+v", key, want, values[key])
		}
	}
}

// demandSameSettings requires that the nodes have followed every change, whichever they were down for.
func (t simTurn) demandSameSettings() {
	t.demand("the nodes have the site's settings", "", func(t simTurn) error {
		all, err := t.api.Settings(t.ctx)
		for _, s := range all.Items {
			at := slices.IndexFunc(s.Values, func(v api.SettingOnNodes) bool { return v.Source == "site" })
			differs := func(v api.SettingOnNodes) bool { return v.Words != s.Values[at].Words }
			if at >= 0 && s.Key != "cache.read_cache" && slices.ContainsFunc(s.Values, differs) { // a witness has no read cache
				return fmt.Errorf("%+v", s)
			}
		}
		return err
	})
}
