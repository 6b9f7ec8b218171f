package gateway

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// siteOnCopy returns an empty site whose bucket has what "bucket copy" would take from another.
func (p *sitePair) siteOnCopy(of *simBucket) *worldSite {
	objects, o := of.backup(), p.b.options
	maps.DeleteFunc(objects, func(key string, _ []byte) bool { return strings.HasPrefix(key, "mirror") })
	o.bucket = p.newBucket("copy")
	o.bucket.rollBack(objects)
	return p.newSite("test", o)
}

func (p *sitePair) addCurrentMirror(name string) *simBucket {
	b := p.newBucket(name)
	noError(p.t, errorOf(p.a.client().AddMirror(p.t.Context(), api.AddMirror{Name: name, URL: b.url})))
	noError(p.t, errorOf(p.a.client().WaitMirror(p.t.Context(), name, api.WaitMirror{})))
	time.Sleep(recordDelay)
	return b
}

// asDirectory returns the URL of a directory with the bucket's objects, for commands without a gateway.
func (b *simBucket) asDirectory(t *testing.T) string {
	dir, err := objectstore.Open(t.Context(), "file://"+t.TempDir(), objectstore.Options{})
	noError(t, err)
	defer dir.Close()
	for key, body := range b.backup() {
		noError(t, dir.PutIfAbsent(t.Context(), key, body))
	}
	return dir.URL()
}

func TestRehearsalLeavesProductionAlone(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
			ctx, far := t.Context(), p.addCurrentMirror("far")
			test := p.siteOnCopy(p.bucket)
			if stopped {
				noError(t, p.a.stop())
			}
			out, err := p.rebuild(test, api.RebuildSite{}, stopped)
			if err != nil || !strings.Contains(strings.Join(out.Warnings, "\n"), "mirror far is left out") {
				t.Fatalf("%+v, %v", out, err)
			}
			for _, b := range []*simBucket{p.bucket, far} {
				why := either(b == far && !stopped, "still running", "holds another site")
				wantRefusal(t, errorOf(test.client().AddMirror(ctx, api.AddMirror{Name: "m", URL: b.url})), why)
				wantRefusal(t, errorOf(test.client().RepointBucket(ctx, api.RepointBucket{From: test.options.bucket.url, To: b.url})), why)
			}
			job := BucketCopy{From: test.options.bucket.asDirectory(t), To: p.bucket.asDirectory(t)}
			wantRefusal(t, errorOf(job.Run(ctx)), "would lose volume")
			for _, job.Force = range []bool{true, false} { // the destination then has the record of its new site
				noError(t, errorOf(job.Run(ctx)))
			}
			if stopped {
				noError(t, p.a.start())
			}
			p.disk.mustHoldAt(p.a.nodes[0], 'a')
			p.store('b')
			noError(t, errorOf(p.a.client().WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		})
	}
}

func TestRebuildRefusesAnIdleSiteWithAMirror(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		p.addCurrentMirror("far")
		wantRefusal(t, errorOf(p.rebuild(p.b, api.RebuildSite{}, false)), "still running")
		p.store('b')
	})
}

func TestTakeoverInAMirrorInheritsOnlyAbandonedMirrors(t *testing.T) {
	for _, how := range []string{"rebuild", "promotion", "rebuild from a copy"} {
		for _, lost := range []bool{false, true} {
			runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
				ctx, near, site := t.Context(), p.addCurrentMirror("near"), p.b
				p.addCurrentMirror("far")
				r := api.PromoteSite{Force: true}
				switch how {
				case "rebuild":
					r.Rebuild = &api.RebuildSite{From: near.url}
				case "promotion":
					noError(t, errorOf(p.a.client().PublishSite(ctx, api.PublishSite{})))
					noError(t, errorOf(site.client().FollowSite(ctx, api.FollowSite{URL: near.url})))
				default:
					site, r.Rebuild = p.siteOnCopy(near), new(api.RebuildSite)
				}
				if lost {
					p.a.crash()
				}
				out, err := site.client().PromoteSite(ctx, r)
				if got := len(site.nodes[0].gateway().catalog.State().Mirrors) > 0; err != nil || got != (lost && site == p.b) {
					t.Errorf("%s, site lost: %t, mirror inherited: %t: %+v, %v", how, lost, got, out, err)
				}
			})
		}
	}
}

func TestSitesShareABucketAndAMirror(t *testing.T) {
	runLoneSite(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, far, o := t.Context(), p.addCurrentMirror("far"), p.b.options
		o.bucket = p.newBucket("own")
		c := p.newSite("c", o)
		p.create(c, "theirs", "")
		noError(t, c.client().Drain(ctx))
		for key, body := range o.bucket.backup() { // as "bucket copy --volume" does
			if strings.HasPrefix(key, "volumes/") {
				noError(t, p.bucket.raw().PutIfAbsent(ctx, key, body))
			}
		}
		noError(t, errorOf(c.client().RepointBucket(ctx, api.RepointBucket{From: o.bucket.url, To: p.bucket.url})))
		noError(t, errorOf(c.client().AddMirror(ctx, api.AddMirror{Name: "far", URL: far.url, Source: p.bucket.url})))
		p.store('b')
		for _, s := range []*worldSite{p.a, c} {
			noError(t, errorOf(s.client().WaitMirror(ctx, "far", api.WaitMirror{})))
		}
	})
}
