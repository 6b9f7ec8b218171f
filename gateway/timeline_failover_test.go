package gateway

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// wantFirstByte maps a volume at an unused LUN, and reads what mustFill has written.
func wantFirstByte(s *worldSite, volume string, lun int, want byte) {
	t := s.w.t
	t.Helper()
	noError(t, errorOf(s.client().MapLUN(t.Context(), iqn, api.MapLUN{Volume: volume, LUN: &lun})))
	session, err := s.w.newHost(fmt.Sprint(initiator, lun)).login(s.nodes[0], iqn)
	noError(t, err)
	d, err := session.attach(lun)
	noError(t, err)
	d.mustHoldAt(s.nodes[0], want)
}

func TestHistoryOfABacklogSurvivesAFailover(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, b := w.t, w.t.Context(), w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{})
		v, err := site.client().ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(3600.0), RecoveryPointSeconds: new(1.0)})
		noError(t, err)
		noError(t, errorOf(site.client().ProtectVolume(ctx, "v")))
		time.Sleep(5 * time.Second)
		site.link(b).cut("")
		var times []time.Time
		for i := range byte(4) {
			d.mustFill('a' + i)
			times = append(times, time.Now().Add(time.Second))
			time.Sleep(2 * time.Second)
		}
		for _, n := range site.nodes {
			if n.gateway().catalog.State().Node.String() == v.Owner {
				n.crash()
			}
		}
		time.Sleep(10 * time.Second)
		site.link(b).heal()
		now, err := site.client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})
		if err != nil || now.Owner == v.Owner {
			t.Fatalf("no new owner has uploaded the backlog: %+v, %v", now, err)
		}
		noError(t, site.start())
		for _, n := range site.nodes {
			wantCode(t, errorOf(n.client.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(0.0)})), api.CodeConflict, "protected")
		}
		for i, at := range times {
			name := fmt.Sprint("past", i)
			noError(t, errorOf(site.client().CloneVolume(ctx, "v", api.CloneVolume{Name: name, At: &at})))
			wantFirstByte(site, name, 1+i, byte('a'+i))
		}
	})
}
