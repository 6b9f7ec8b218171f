package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestChartsOutliveTheOwnerAndARestart(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, b := w.t, w.t.Context(), w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{Flush: "object"})
		v, err := site.client().Volume(ctx, "v")
		noError(t, err)
		site.link(b).cut("")
		time.AfterFunc(4*time.Second, func() { site.link(b).heal() })
		noError(t, d.write(0, []byte(strings.Repeat("data", 1024)), false))
		noError(t, d.flush())
		time.Sleep(90 * time.Second)
		var waited float64
		for _, n := range site.nodes {
			families, err := n.gateway().registry.Gather()
			noError(t, err)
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
			for _, n := range site.nodes {
				for _, volume := range []string{"v", ""} {
					if !n.running() {
						continue
					}
					c, err := n.client.Charts(ctx, api.ChartQuery{Volume: volume})
					noError(t, err)
					if p := c.SlowPeriods; len(p) != 1 || p[0].Cause != "s3" || p[0].Node != v.Owner || volume == "" && p[0].Volume != "v" {
						t.Fatalf("%s, volume %q: slow periods %+v, want one for S3 on %s", when, volume, p, v.Owner)
					}
					if stored := c.Points[len(c.Points)-1].StoredBytes; stored == nil || *stored == 0 || len(c.Events) == 0 {
						t.Errorf("%s, volume %q: no size or no events: %+v", when, volume, c)
					}
				}
			}
		}
		for _, n := range site.nodes {
			if n.gateway().catalog.State().Node.String() == v.Owner {
				n.crash()
			}
		}
		check("with the owner down")
		site.crash()
		noError(t, site.start())
		check("after a restart")
		wantCode(t, errorOf(site.client().Charts(ctx, api.ChartQuery{Seconds: 31 * 86400})), api.CodeInvalid, "30 days")
		wantCode(t, errorOf(site.client().Charts(ctx, api.ChartQuery{End: -1})), api.CodeInvalid, "end")
		wantCode(t, errorOf(site.client().Charts(ctx, api.ChartQuery{Volume: "other"})), api.CodeNotFound, "other")
	})
}
