package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// The bucket has lost the objects that were written after a snapshot. Returning to it is the cure.
func TestDamagedVolumeReturnsToAnIntactSnapshot(t *testing.T) {
	for _, verb := range []string{"revert", "rollback"} {
		t.Run(verb, func(t *testing.T) {
			onDelayedSites(t, func(s *delayedSite) {
				t, ctx, c := s.t, s.t.Context(), s.socket
				snapshot := func(name string) {
					noError(t, errorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: name})))
					noError(t, errorOf(c.WaitSnapshot(ctx, "v", name)))
				}
				snapshot("good")
				before := s.options.bucket.objects()
				noError(t, errorOf(c.MapLUN(ctx, iqn, api.MapLUN{Volume: "v", LUN: new(0)})))
				session, err := s.w.newHost(initiator).login(s.nodes[0], iqn)
				noError(t, err)
				d, err := session.attach(0)
				noError(t, err)
				d.mustFill('b')
				session.close()
				noError(t, c.UnmapLUN(ctx, iqn, 0))
				noError(t, errorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
				written := s.options.bucket.objects()
				snapshot("bad")
				for key := range written {
					if before[key] == nil && strings.Contains(key, "/log/") {
						noError(t, s.options.bucket.raw().Delete(ctx, key))
					}
				}
				if found, err := c.VerifyVolume(ctx, "v"); err != nil || len(found.Damaged) == 0 {
					t.Fatalf("no damage: %+v, %v", found, err)
				}
				time.Sleep(time.Second)

				request := "POST /v1/volumes/v/" + verb
				s.call(s.admin, request, map[string]string{"snapshot": "bad"}, api.ReasonBucketDamaged)
				s.call(s.admin, request, map[string]string{"snapshot": "good"}, "")
				noError(t, errorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))

				s.wipe()
				other := s.w.newSite("b", siteOptions{bucket: s.options.bucket})
				noError(t, errorOf(other.client().RestoreVolume(ctx, api.RestoreVolume{From: s.options.bucket.url, Volume: "v", Force: true})))
				noError(t, errorOf(other.client().CreateTarget(ctx, api.CreateTarget{Name: iqn})))
				wantFirstByte(other, "v", 1, 'a')
			})
		})
	}
}
