package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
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

// The requests go to a node that owns only some of the volumes.
func TestScopeLimits(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatform(t, func(p *platform) {
		ctx, n := p.Context(), p.nodes[len(p.nodes)-1]
		token := p.scopedToken(api.Scope{Prefix: "k-", MaxVolumes: 2, MaxHosts: 1})
		p.ok(n.Refresh(ctx))
		c := p.remote(token, n)
		create := func(name string) error {
			return errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}))
		}
		p.create("other")
		p.create("k-a")
		p.create("k-b")
		p.fails(api.ReasonQuotaExceeded, create("k-c"))
		for _, name := range []string{"k-a", "k-b"} {
			p.fails(api.ReasonQuotaExceeded, errorOf(c.CloneVolume(ctx, name, api.CloneVolume{Name: "k-c"})))
			p.ok(errorOf(c.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
			p.ok(errorOf(p.first.ChangeVolume(ctx, name, api.ChangeVolume{Cache: new(api.CachePinned)})))
			p.fails(api.ReasonOutOfScope, errorOf(c.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(3 << 20))})))
		}

		attach := func(volume, host string) error {
			return errorOf(c.AttachVolume(ctx, volume, initiator+host, api.AttachVolume{}))
		}
		p.attach("other", initiator)
		p.ok(attach("k-a", "1"))
		p.ok(attach("k-a", "1"))
		p.fails(api.ReasonQuotaExceeded, attach("k-a", "2"))
		p.ok(errorOf(c.DetachAll(ctx, "k-a")))
		p.ok(attach("k-a", "2"))

		p.ok(c.DeleteVolume(ctx, "k-b", api.DeleteVolume{}))
		for range 6 {
			p.ok(create("k-c"))
			p.ok(c.DeleteVolume(ctx, "k-c", purgeAfter(week)))
		}
		p.fails(api.ReasonQuotaExceeded, create("k-c"))
		p.ok(errorOf(c.UndeleteVolume(ctx, "k-b", api.UndeleteVolume{})))
	})
}
