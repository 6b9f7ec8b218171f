package health

import (
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// levels returns the levels at which a volume acknowledges writes and flushes now.
func levels(v *api.Volume) (ack, flush cache.Level) {
	_ = ack.UnmarshalText([]byte(v.Policy.Ack)) // the catalogue holds valid names
	_ = flush.UnmarshalText([]byte(v.Policy.Flush))
	if v.WriteThrough {
		ack = flush
	}
	return ack, flush
}

// FailoverCaveat returns what a cluster adds to the contract of a volume, or "".
func FailoverCaveat(v *api.Volume) string {
	const only = " In a cluster, a write below quorum survives a crash only if the same node resumes the volume: a failover can lose it"
	switch ack, flush := levels(v); {
	case flush < cache.Quorum:
		return only + ", even after a flush."
	case ack < cache.Quorum:
		return only + " until it is flushed."
	}
	return ""
}

// noSurvival is that of a volume whose flushed writes depend on one node.
var noSurvival = api.Survival{Text: "none"}

// Survival says which failures the flushed writes of a volume survive now. spare is how many more
// nodes the cluster can lose and keep its quorum. localBucket is api.Bucket.Local of its bucket.
func Survival(v *api.Volume, spare int, localBucket bool) api.Survival {
	ack, flush := levels(v)
	if localBucket || flush < cache.Quorum || !v.ContractMet && v.Policy.OnUnmet == cache.Degrade.String() {
		return noSurvival
	}
	if v.State == string(cache.StateFailed) {
		return noSurvival
	}
	inSync := 0
	for _, r := range v.Replicas {
		if r.InSync {
			inSync++
		}
	}
	s := api.Survival{NodeFailures: max(0, min(spare, inSync-len(v.Replicas)/2-1))}
	needed := cache.Quorum
	switch {
	case flush == cache.Object && v.BucketDamage == "":
		s.AllNodes, s.Text, needed = true, "loss of all nodes", cache.Object
	case s.NodeFailures > 0:
		s.Text = units.Count(s.NodeFailures, "node failure")
	default:
		return noSurvival
	}
	if ack < needed {
		s.Text += " (flushed writes only)"
	}
	return s
}

// reassess updates the copies and the survival of each volume by the answers of the nodes, which
// are newer than their leases and show every local bucket.
func reassess(in Input) {
	o, down := in.Overview, map[string]bool{}
	voters, serving := 0, 0
	for i := range o.Nodes {
		n := &o.Nodes[i]
		refine(n)
		down[n.ID] = n.Condition == api.NodeDown || n.Condition == api.NodeNoQuorum
		if n.Voter {
			voters++
			if !down[n.ID] {
				serving++
			}
		}
	}
	for i, v := range in.Volumes {
		s := &o.Volumes[i]
		v.Replicas, s.ReplicasInSync = slices.Clone(v.Replicas), 0
		for j, r := range v.Replicas {
			if v.Replicas[j].InSync = r.InSync && !down[r.Node]; v.Replicas[j].InSync {
				s.ReplicasInSync++
			}
		}
		v.State, v.ContractMet, v.BucketDamage = s.State, s.ContractMet, s.BucketDamage
		s.Survives = Survival(&v, serving-voters/2-1, isLocal(o, v.Bucket))
	}
}
