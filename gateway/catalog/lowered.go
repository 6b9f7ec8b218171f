package catalog

import "github.com/isergate/isergate/cache"

// Lowered marks the levels that were quorum at another site, and are weaker because this one was no
// cluster when it got the volume. Changing a level clears its mark.
type Lowered struct {
	Ack   bool `json:"ack,omitempty"`
	Flush bool `json:"flush,omitempty"`
}

// NoteLowered marks the levels that are quorum in want, and weaker in the volume's policy.
func (v *Volume) NoteLowered(want cache.Policy) {
	v.Lowered.Ack = v.Lowered.Ack || want.Ack == cache.Quorum && v.Policy.Ack < cache.Quorum
	v.Lowered.Flush = v.Lowered.Flush || want.Flush == cache.Quorum && v.Policy.Flush < cache.Quorum
}

// WantedPolicy is the policy that the volume should have in a cluster.
func (v *Volume) WantedPolicy() cache.Policy {
	p := v.Policy
	if v.Lowered.Ack {
		p.Ack = cache.Quorum
	}
	if v.Lowered.Ack || v.Lowered.Flush {
		p.Flush = max(p.Flush, cache.Quorum)
	}
	return p
}
