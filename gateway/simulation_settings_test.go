package gateway

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// wrongS3Key is the ID of a key that every simulated bucket denies.
const wrongS3Key = "wrong"

// guardedSettings are changes that no token may make.
func guardedSettings() []any {
	all := []any{s3Key("thief"), api.ChangeSettings{Unset: []string{"deletion_delay"}}, api.ChangeSettings{Unset: []string{config.S3Key}}}
	for _, text := range []string{
		"deletion_delay=1s", "webhook.url=", "webhook.token=x", "webhook.format=ntfy", "encryption.default=no", "open=yes", "gc.grace=1s",
		"bucket.extend_locks=no", "bucket.sse=aws:kms", "scrub.disabled=yes", "destage.rate=64KiB/s", "cache.object_age=1h", "log.level=error",
	} {
		r := setting(text, "cost.egress_per_gib=0")
		r.Force = true
		all = append(all, r)
	}
	return all
}

// changeSettings leaves out the settings that change what the model expects.
func (t simTurn) changeSettings() {
	if t.chance(0.25) {
		r := oneOf(t.simulation, s3Key(wrongS3Key), setting("cache.journal=1"), setting("scrub.read_period=6m"))
		if t.did(errorOf(t.api.ChangeSettings(t.ctx, r)), r.Set) {
			t.failf("a mistake was accepted: %+v", r)
		}
		return
	}
	r := oneOf(t.simulation, s3Key(t.newName("key")), setting("cost.egress_per_gib=0"), setting("cost.egress_per_gib=0.2", "destage.rate=50MiB/s"),
		setting("cache.read_cache=96MiB", "cache.destage_parallel=2"), api.ChangeSettings{Unset: []string{"cost.egress_per_gib", "cache.read_cache", config.S3Key}})
	if !t.did(errorOf(t.api.ChangeSettings(t.ctx, r)), r.Set, r.Unset) {
		return
	}
	values, err := t.api.NodeSettings(t.ctx)
	atWitness := slices.ContainsFunc(t.site.nodes, func(n *simNode) bool { return n.client == t.api && n.cfg.Cluster.Witness })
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
