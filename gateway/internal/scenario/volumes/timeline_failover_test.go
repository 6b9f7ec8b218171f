package volumes

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestHistoryOfABacklogSurvivesAFailover(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, b := w.T, w.T.Context(), w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{})
		v, err := site.Client().ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(3600.0), RecoveryPointSeconds: new(1.0)})
		NoError(t, err)
		NoError(t, ErrorOf(site.Client().ProtectVolume(ctx, "v")))
		time.Sleep(5 * time.Second)
		site.Link(b).Cut("")
		var times []time.Time
		for i := range byte(4) {
			d.MustFill('a' + i)
			times = append(times, time.Now().Add(time.Second))
			time.Sleep(2 * time.Second)
		}
		for _, n := range site.Nodes {
			if n.Gateway().Parts.Catalog.State().Node.String() == v.Owner {
				n.Crash()
			}
		}
		time.Sleep(10 * time.Second)
		site.Link(b).Heal()
		now, err := site.Client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})
		if err != nil || now.Owner == v.Owner {
			t.Fatalf("no new owner has uploaded the backlog: %+v, %v", now, err)
		}
		NoError(t, site.Start())
		for _, n := range site.Nodes {
			WantCode(t, ErrorOf(n.Client.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(0.0)})), api.CodeConflict, "protected")
		}
		for i, at := range times {
			name := fmt.Sprint("past", i)
			NoError(t, ErrorOf(site.Client().CloneVolume(ctx, "v", api.CloneVolume{Name: name, At: &at})))
			WantFirstByte(site, name, 1+i, byte('a'+i))
		}
	})
}
