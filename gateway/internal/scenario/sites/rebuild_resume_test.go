package sites

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The site serves its urgent volumes, and is administered, while a copy still brings the others.
func TestRepeatedRebuildKeepsLaterChanges(t *testing.T) {
	OnSites(t, func(t *testing.T, lost *WorldSite) {
		const first, second = "iqn.2026-01.test:first", "iqn.2026-01.test:second"
		ctx, c, store := t.Context(), lost.Client(), lost.Options.Bucket.Raw()
		add := func(name string) (api.Volume, api.Attachment) {
			v, err := c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
			NoError(t, err)
			a, err := c.AttachVolume(ctx, name, first, api.AttachVolume{})
			NoError(t, err)
			return v, a
		}
		late, disk := add("late")
		add("moved")
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "deleted", SizeBytes: 1 << 20})))
		NoError(t, ErrorOf(c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "pair", Volumes: []string{"moved", "late"}, EverySeconds: 3600, Keep: 2}})))
		lost.NewToken(api.CreateAccessToken{Name: "stolen", Role: api.RoleAdmin})
		time.Sleep(time.Minute)
		lost.Wipe()
		NoError(t, store.PutIfAbsent(ctx, "incomplete/"+late.UUID, []byte("copy")))

		s := lost.W.NewSite("b", lost.Options)
		c = s.Client()
		rebuild := func(failed int) {
			t.Helper()
			p, err := c.PromoteSite(ctx, api.PromoteSite{Rebuild: new(api.RebuildSite)})
			if err != nil || p.Failed != failed || strings.Contains(fmt.Sprint(p.Warnings), "outdated") {
				t.Fatalf("%+v, %v", p, err)
			}
		}
		rebuild(1)
		add("new")
		NoError(t, ErrorOf(c.DetachVolume(ctx, "moved", first)))
		NoError(t, ErrorOf(c.AttachVolume(ctx, "moved", second, api.AttachVolume{})))
		NoError(t, ErrorOf(c.AddACL(ctx, disk.Target, api.AddACL{Initiator: first, CHAPUser: "isergate", CHAPSecret: []byte(SimSecret)})))
		NoError(t, c.RevokeAccessToken(ctx, "stolen"))
		NoError(t, c.DeleteVolume(ctx, "deleted", api.DeleteVolume{}))
		s.Crash()
		NoError(t, s.Start())
		rebuild(1)
		NoError(t, store.Delete(ctx, "incomplete/"+late.UUID))
		rebuild(0)

		state := s.Nodes[0].Gateway().Parts.Catalog.State()
		var disks []string
		for _, target := range state.Targets {
			for _, l := range target.LUNs {
				disks = append(disks, state.VolumeByID(l.Volume).Name+" "+target.Host)
			}
		}
		if slices.Sort(disks); !slices.Equal(disks, []string{"late " + first, "moved " + second, "new " + first}) {
			t.Errorf("the hosts have %q", disks)
		}
		if string(state.Target(disk.Target).ACL(first).CHAP.Secret) != SimSecret || len(state.Tokens) > 0 || state.Volume("deleted") != nil {
			t.Errorf("a secret, a token or a volume has come back: %+v", state)
		}
		if x := state.Schedule("pair"); len(x.Volumes) != 2 || state.Standby.Role != "" {
			t.Errorf("schedule %+v, role %+v", x, state.Standby)
		}
	})
}
