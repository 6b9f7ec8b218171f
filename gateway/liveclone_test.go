package gateway

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestCloneOfALiveVolume(t *testing.T) {
	onEachPlatform(t, func(p *platform) {
		ctx, again, request := p.Context(), api.Idempotent(p.Context()), api.CloneVolume{Name: "copy"}
		p.create("v")
		p.create("other")
		a := p.attach("v", hostA)
		lun := p.open(loginOptions(a, a.Portals[0].Address), a.LUN)
		p.ok(lun.Write(ctx, 0, filled(1), false))
		clone, err := p.last.CloneVolume(again, "v", request)
		p.ok(err)
		p.ok(lun.Write(ctx, 0, filled(2), false))
		p.ok(errorOf(p.first.ChangeVolume(ctx, "v", api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		if same, err := p.first.CloneVolume(again, "v", request); err != nil || same.UUID != clone.UUID {
			p.Errorf("repeated: %+v, %v", same, err)
		}
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(ctx, "v", request)))
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(again, "other", request)))
		p.fails(api.ReasonAlreadyExists, errorOf(p.first.CloneVolume(again, "v", api.CloneVolume{Name: "other"})))
		p.holds("copy", 1)
		p.holds("v", 2)
		if all, err := p.last.Snapshots(ctx, "v"); err != nil || len(all) != 1 || !all[0].Deleted || !slices.Equal(all[0].Clones, []string{"copy"}) {
			p.Errorf("%+v, %v", all, err)
		}
		p.ok(p.last.DeleteVolume(ctx, "copy", api.DeleteVolume{Purge: true}))
		if all, err := p.last.Snapshots(ctx, "v"); err != nil || len(all) > 0 {
			p.Errorf("left: %+v, %v", all, err)
		}
	})
}
