package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestScopedDeletionStaysListed(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, v := p.Context(), p.create("k-db")
		c := p.remote(p.scopedToken(api.Scope{Prefix: "k-"}), p.nodes[len(p.nodes)-1])
		for range 2 { // a second deletion must not take it out of the trash
			p.ok(c.DeleteVolume(ctx, v.UUID, api.DeleteVolume{}))
			now, err := p.first.Volume(ctx, v.UUID)
			if err != nil || now.Trash == nil || time.Until(now.Trash.PurgeAt) < 3649*24*time.Hour {
				p.Fatalf("the volume is not kept in the trash: %+v, %v", now.Trash, err)
			}
		}
		cost, err := p.first.Cost(ctx)
		if err != nil || !slices.ContainsFunc(cost.Volumes, func(x api.VolumeCost) bool { return x.UUID == v.UUID }) {
			p.Fatalf("the cost omits the volume: %+v, %v", cost.Volumes, err)
		}

		p.ok(p.first.DeleteVolume(ctx, v.UUID, api.DeleteVolume{}))
		left, err := p.first.Restorable(ctx, v.Bucket)
		if err != nil || len(left) != 1 {
			p.Fatalf("after an administrator's deletion, the bucket has %+v: %v", left, err)
		}
	})
}
