package sites

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestRehearsalLeavesProductionAlone(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
			ctx, far := t.Context(), p.AddCurrentMirror("far")
			test := p.SiteOnCopy(p.Bucket)
			if stopped {
				NoError(t, p.A.Stop())
			}
			out, err := p.Rebuild(test, api.RebuildSite{}, stopped)
			if err != nil || !strings.Contains(strings.Join(out.Warnings, "\n"), "mirror far is left out") {
				t.Fatalf("%+v, %v", out, err)
			}
			for _, b := range []*SimBucket{p.Bucket, far} {
				why := Either(b == far && !stopped, "still running", "holds another site")
				WantRefusal(t, ErrorOf(test.Client().AddMirror(ctx, api.AddMirror{Name: "m", URL: b.URL})), why)
				WantRefusal(t, ErrorOf(test.Client().RepointBucket(ctx, api.RepointBucket{From: test.Options.Bucket.URL, To: b.URL})), why)
			}
			job := gateway.BucketCopy{From: test.Options.Bucket.AsDirectory(t), To: p.Bucket.AsDirectory(t)}
			WantRefusal(t, ErrorOf(job.Run(ctx)), "would lose volume")
			for _, job.Force = range []bool{true, false} { // the destination then has the record of its new site
				NoError(t, ErrorOf(job.Run(ctx)))
			}
			if stopped {
				NoError(t, p.A.Start())
			}
			p.Disk.MustHoldAt(p.A.Nodes[0], 'a')
			p.Store('b')
			NoError(t, ErrorOf(p.A.Client().WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		})
	}
}

func TestRebuildRefusesAnIdleSiteWithAMirror(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		p.AddCurrentMirror("far")
		WantRefusal(t, ErrorOf(p.Rebuild(p.B, api.RebuildSite{}, false)), "still running")
		p.Store('b')
	})
}

func TestTakeoverInAMirrorInheritsOnlyAbandonedMirrors(t *testing.T) {
	for _, how := range []string{"rebuild", "promotion", "rebuild from a copy"} {
		for _, lost := range []bool{false, true} {
			RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
				ctx, near, site := t.Context(), p.AddCurrentMirror("near"), p.B
				p.AddCurrentMirror("far")
				r := api.PromoteSite{Force: true}
				switch how {
				case "rebuild":
					r.Rebuild = &api.RebuildSite{From: near.URL}
				case "promotion":
					NoError(t, ErrorOf(p.A.Client().PublishSite(ctx, api.PublishSite{})))
					NoError(t, ErrorOf(site.Client().FollowSite(ctx, api.FollowSite{URL: near.URL})))
				default:
					site, r.Rebuild = p.SiteOnCopy(near), new(api.RebuildSite)
				}
				if lost {
					p.A.Crash()
				}
				out, err := site.Client().PromoteSite(ctx, r)
				if got := len(site.Nodes[0].Gateway().Parts.Catalog.State().Mirrors) > 0; err != nil || got != (lost && site == p.B) {
					t.Errorf("%s, site lost: %t, mirror inherited: %t: %+v, %v", how, lost, got, out, err)
				}
			})
		}
	}
}

func TestSitesShareABucketAndAMirror(t *testing.T) {
	RunLoneSite(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, far, o := t.Context(), p.AddCurrentMirror("far"), p.B.Options
		o.Bucket = p.NewBucket("own")
		c := p.NewSite("c", o)
		p.Create(c, "theirs", "")
		NoError(t, c.Client().Drain(ctx))
		for key, body := range o.Bucket.Backup() { // as "bucket copy --volume" does
			if strings.HasPrefix(key, "volumes/") {
				NoError(t, p.Bucket.Raw().PutIfAbsent(ctx, key, body))
			}
		}
		NoError(t, ErrorOf(c.Client().RepointBucket(ctx, api.RepointBucket{From: o.Bucket.URL, To: p.Bucket.URL})))
		NoError(t, ErrorOf(c.Client().AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL, Source: p.Bucket.URL})))
		p.Store('b')
		for _, s := range []*WorldSite{p.A, c} {
			NoError(t, ErrorOf(s.Client().WaitMirror(ctx, "far", api.WaitMirror{})))
		}
	})
}
