package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestChartsOutliveTheOwnerAndARestart(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, b := w.T, w.T.Context(), w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{Flush: "object"})
		v, err := site.Client().Volume(ctx, "v")
		NoError(t, err)
		site.Link(b).Cut("")
		time.AfterFunc(4*time.Second, func() { site.Link(b).Heal() })
		NoError(t, d.Write(0, []byte(strings.Repeat("data", 1024)), false))
		NoError(t, d.Flush())
		time.Sleep(90 * time.Second)
		var waited float64
		for _, n := range site.Nodes {
			families, err := n.Gateway().Parts.Registry.Gather()
			NoError(t, err)
			for _, f := range families {
				for _, m := range f.Metric {
					if f.GetName() == "isergate_volume_wait_seconds_total" && m.Label[0].GetValue() == "s3" {
						waited += m.Counter.GetValue()
					}
				}
			}
		}
		if waited < 3 {
			t.Errorf("the metric has %v s of waiting for S3", waited)
		}
		check := func(when string) {
			time.Sleep(20 * time.Second)
			for _, n := range site.Nodes {
				for _, volume := range []string{"v", ""} {
					if !n.Running() {
						continue
					}
					c, err := n.Client.Charts(ctx, api.ChartQuery{Volume: volume})
					NoError(t, err)
					if p := c.SlowPeriods; len(p) != 1 || p[0].Cause != "s3" || p[0].Node != v.Owner || volume == "" && p[0].Volume != "v" {
						t.Fatalf("%s, volume %q: slow periods %+v, want one for S3 on %s", when, volume, p, v.Owner)
					}
					if stored := c.Points[len(c.Points)-1].StoredBytes; stored == nil || *stored == 0 || len(c.Events) == 0 {
						t.Errorf("%s, volume %q: no size or no events: %+v", when, volume, c)
					}
				}
			}
		}
		for _, n := range site.Nodes {
			if n.Gateway().Parts.Catalog.State().Node.String() == v.Owner {
				n.Crash()
			}
		}
		check("with the owner down")
		site.Crash()
		NoError(t, site.Start())
		check("after a restart")
		WantCode(t, ErrorOf(site.Client().Charts(ctx, api.ChartQuery{Seconds: 31 * 86400})), api.CodeInvalid, "30 days")
		WantCode(t, ErrorOf(site.Client().Charts(ctx, api.ChartQuery{End: -1})), api.CodeInvalid, "end")
		WantCode(t, ErrorOf(site.Client().Charts(ctx, api.ChartQuery{Volume: "other"})), api.CodeNotFound, "other")
	})
}
