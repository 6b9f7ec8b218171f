package volumes

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

func TestScopedDeletionStaysListed(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, v := p.Context(), p.Create("k-db")
		c := p.Remote(p.ScopedToken(api.Scope{Prefix: "k-"}), p.Nodes[len(p.Nodes)-1])
		for range 2 { // a second deletion must not take it out of the trash
			p.Ok(c.DeleteVolume(ctx, v.UUID, api.DeleteVolume{}))
			now, err := p.First.Volume(ctx, v.UUID)
			if err != nil || now.Trash == nil || time.Until(now.Trash.PurgeAt) < 3649*24*time.Hour {
				p.Fatalf("the volume is not kept in the trash: %+v, %v", now.Trash, err)
			}
		}
		cost, err := p.First.Cost(ctx)
		if err != nil || !slices.ContainsFunc(cost.Volumes, func(x api.VolumeCost) bool { return x.UUID == v.UUID }) {
			p.Fatalf("the cost omits the volume: %+v, %v", cost.Volumes, err)
		}

		p.Ok(p.First.DeleteVolume(ctx, v.UUID, api.DeleteVolume{}))
		left, err := p.First.Restorable(ctx, v.Bucket)
		if err != nil || len(left) != 1 {
			p.Fatalf("after an administrator's deletion, the bucket has %+v: %v", left, err)
		}
	})
}

// The requests go to a node that owns only some of the volumes.
func TestScopeLimits(t *testing.T) {
	testtier.SlowUnderRace(t)
	OnEachPlatform(t, func(p *Platform) {
		ctx, n := p.Context(), p.Nodes[len(p.Nodes)-1]
		token := p.ScopedToken(api.Scope{Prefix: "k-", MaxVolumes: 2, MaxHosts: 1})
		p.Ok(n.Refresh(ctx))
		c := p.Remote(token, n)
		create := func(name string) error {
			return ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}))
		}
		p.Create("other")
		p.Create("k-a")
		p.Create("k-b")
		p.Fails(api.ReasonQuotaExceeded, create("k-c"))
		for _, name := range []string{"k-a", "k-b"} {
			p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.CloneVolume(ctx, name, api.CloneVolume{Name: "k-c"})))
			p.Ok(ErrorOf(c.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
			p.Ok(ErrorOf(p.First.ChangeVolume(ctx, name, api.ChangeVolume{Cache: new(api.CachePinned)})))
			p.Fails(api.ReasonOutOfScope, ErrorOf(c.ChangeVolume(ctx, name, api.ChangeVolume{SizeBytes: new(int64(3 << 20))})))
		}

		attach := func(volume, host string) error {
			return ErrorOf(c.AttachVolume(ctx, volume, Initiator+host, api.AttachVolume{}))
		}
		p.Attach("other", Initiator)
		p.Ok(attach("k-a", "1"))
		p.Ok(attach("k-a", "1"))
		p.Fails(api.ReasonQuotaExceeded, attach("k-a", "2"))
		p.Ok(ErrorOf(c.DetachAll(ctx, "k-a")))
		p.Ok(attach("k-a", "2"))

		p.Ok(c.DeleteVolume(ctx, "k-b", api.DeleteVolume{}))
		for range 6 {
			p.Ok(create("k-c"))
			p.Ok(c.DeleteVolume(ctx, "k-c", PurgeAfter(week)))
		}
		p.Fails(api.ReasonQuotaExceeded, create("k-c"))
		p.Ok(ErrorOf(c.UndeleteVolume(ctx, "k-b", api.UndeleteVolume{})))
	})
}
