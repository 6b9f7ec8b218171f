package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func upkeepActions() []simAction {
	rarely := when(simTurn.hasVolumes, 0.4, 0.02)
	return []simAction{
		{"health", themeData, when(simTurn.hasVolumes, 1, 0), func(t simTurn) { t.checkHealth(false) }},
		{"pause", themeData, constantly(0.3), func(t simTurn) {
			pause := oneOf[time.Duration](t.simulation, 3, 6, 12) * time.Second
			t.tracef("%s pass", pause)
			time.Sleep(pause)
			t.checkBuckets()
		}},
		{"drain", themeData, rarely, func(t simTurn) {
			if t.did(t.api.Drain(t.ctx)) && !t.isCluster() { // there it covers one node's volumes
				for _, c := range t.site.copies { // it promises writes, not empty volumes
					if !c.mayFail() && (!c.content.has(modelImage{}) || len(c.kept) > 0) {
						t.checkUploaded(c)
					}
				}
			}
		}},
		{"acknowledgeProblem", themeData, rarely, func(t simTurn) {
			p := t.problem(api.ActionAcknowledge)
			err := t.api.AcknowledgeProblem(t.ctx, p.ID, api.AcknowledgeProblem{})
			if t.did(err, p.ID); p.Code == "purge_suspended" && !WasRefused(err) {
				for _, c := range Those(t.site.copies, func(c *modelCopy) bool { return c.listed.Trash != nil }) {
					c.purgeAt = time.Now()
				}
			}
		}},
		{"dismissProblem", themeSettings, rarely, func(t simTurn) { t.did(t.api.DismissProblem(t.ctx, t.problem(api.ActionDismiss).ID)) }},
		{"restoreProblem", themeSettings, rarely, func(t simTurn) { t.did(t.api.RestoreProblem(t.ctx, t.problem(api.ActionDismiss).ID)) }},
		{"silenceProblem", themeSettings, rarely, func(t simTurn) {
			t.did(ErrorOf(t.api.SilenceProblem(t.ctx, api.SilenceAll, api.SilenceProblem{DurationSeconds: oneOf(t.simulation, 10.0, 3600)})))
			t.checkHealth(false)
		}},
		{"endSilence", themeSettings, rarely, func(t simTurn) { t.did(t.api.EndSilence(t.ctx, api.SilenceAll)) }},
		{"finalizeUpgrade", themeSettings, constantly(0.2), func(t simTurn) { t.did(ErrorOf(t.api.FinalizeUpgrade(t.ctx))) }},
		{"rotateKeys", themeSettings, when(func(t simTurn) bool { return len(t.masterKeys) > 0 && t.hasVolumes() }, 1, 0.02), func(t simTurn) {
			if n := len(t.masterKeys); n > 0 {
				t.masterKeys = slices.Insert(t.masterKeys, 0, volumelog.MasterKey{byte(n + 1)})
				t.distributeKeys()
			}
			t.did(ErrorOf(t.api.RotateKeys(t.ctx)))
		}},
		{"changeSettings", themeSettings, constantly(1), simTurn.changeSettings},
		{"exportConfig", themeSettings, rarely, func(t simTurn) {
			if export, err := t.api.ExportConfig(t.ctx, api.ExportConfig{Passphrase: []byte(SimSecret)}); t.did(err) {
				t.export = &export
			}
		}},
		{"importConfig", themeSettings, when(func(t simTurn) bool { return t.export != nil }, 0.4, 0), func(t simTurn) {
			result, err := t.api.ImportConfig(t.ctx, api.ImportConfig{Export: *t.export, Passphrase: []byte(SimSecret), SkipMissing: true})
			t.did(err, result)
		}},
		{"createToken", themeSettings, rarely, func(t simTurn) {
			t.did(ErrorOf(t.api.CreateAccessToken(t.ctx, api.CreateAccessToken{Name: "backup", Role: api.RoleOperator})))
		}},
		{"revokeToken", themeSettings, rarely, func(t simTurn) { t.did(t.api.RevokeAccessToken(t.ctx, "backup")) }},
	}
}

// problem returns an open problem that allows an action, or else one that is not open.
func (t simTurn) problem(action string) api.Problem {
	health, _ := t.api.Health(t.ctx)
	if open := Those(health.Problems, func(p api.Problem) bool { return p.Action == action }); len(open) > 0 {
		return oneOf(t.simulation, open...)
	}
	return api.Problem{ID: string(api.ProblemWritesLost)}
}

func clusterActions() []simAction {
	member := func(t simTurn) api.ClusterNode {
		if cluster, _ := t.api.Cluster(t.ctx); len(cluster.Nodes) > 0 {
			return oneOf(t.simulation, cluster.Nodes...)
		}
		return api.ClusterNode{ID: "unknown"}
	}
	clusteredVolumes := func(t simTurn) bool { return t.isCluster() && t.hasVolumes() }
	sometimes := when(simTurn.isCluster, 0.5, 0)
	return []simAction{
		{"initCluster", themeCluster, when(simTurn.hasVolumes, 0.01, 0), func(t simTurn) {
			t.did(t.api.InitCluster(t.ctx))
			time.Sleep(5 * time.Second) // the gateway restarts itself
		}},
		{"changeNode", themeCluster, sometimes, func(t simTurn) {
			node := member(t)
			r := api.ChangeNode{State: Either(node.State == "up", "draining", "up")}
			if done := t.did(t.api.ChangeNode(t.ctx, node.ID, r), node.Name, r); r.State == "draining" {
				t.site.drained = append(except(t.site.drained, node.ID), node.ID)
			} else if done {
				t.site.drained = except(t.site.drained, node.ID)
			}
		}},
		{"startMaintenance", themeCluster, sometimes, func(t simTurn) {
			node, r := member(t), api.StartMaintenance{DurationSeconds: oneOf(t.simulation, 5.0, 3600)}
			t.did(t.api.StartMaintenance(t.ctx, node.ID, r), node.Name, r)
		}},
		{"endMaintenance", themeCluster, sometimes, func(t simTurn) { t.did(t.api.EndMaintenance(t.ctx, member(t).ID)) }},
		{"moveVolume", themeCluster, when(clusteredVolumes, 1, 0), func(t simTurn) {
			c, node := oneOf(t.simulation, t.site.copies...), member(t)
			t.did(t.api.MoveVolume(t.ctx, c.id, api.MoveVolume{Node: node.ID, TimeoutSeconds: 10}), c.name, node.Name)
		}},
		{"releaseVolume", themeCluster, when(clusteredVolumes, 0.5, 0), func(t simTurn) {
			t.did(t.api.ReleaseVolume(t.ctx, oneOf(t.simulation, t.site.copies...).id))
		}},
		{"transferLeadership", themeCluster, sometimes, func(t simTurn) { t.did(t.api.TransferLeadership(t.ctx, member(t).ID)) }},
		{"rotateAuthority", themeCluster, when(simTurn.isCluster, 0.2, 0), func(t simTurn) { t.did(t.api.RotateAuthority(t.ctx)) }},
		{"createJoinToken", themeCluster, when(simTurn.isCluster, 0.2, 0), func(t simTurn) { t.did(ErrorOf(t.api.NewToken(t.ctx, api.NewToken{}))) }},
	}
}
