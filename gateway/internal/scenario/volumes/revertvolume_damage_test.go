package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The bucket has lost the objects that were written after a snapshot. Returning to it is the cure.
func TestDamagedVolumeReturnsToAnIntactSnapshot(t *testing.T) {
	for _, verb := range []string{"revert", "rollback"} {
		t.Run(verb, func(t *testing.T) {
			OnDelayedSites(t, func(s *DelayedSite) {
				t, ctx, c := s.T, s.T.Context(), s.Socket
				snapshot := func(name string) {
					NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: name})))
					NoError(t, ErrorOf(c.WaitSnapshot(ctx, "v", name)))
				}
				snapshot("good")
				before := s.Options.Bucket.Objects()
				NoError(t, ErrorOf(c.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
				session, err := s.W.NewHost(Initiator).Login(s.Nodes[0], IQN)
				NoError(t, err)
				d, err := session.Attach(0)
				NoError(t, err)
				d.MustFill('b')
				session.Close()
				NoError(t, c.UnmapLUN(ctx, IQN, 0))
				NoError(t, ErrorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
				written := s.Options.Bucket.Objects()
				snapshot("bad")
				for key := range written {
					if before[key] == nil && strings.Contains(key, "/log/") {
						NoError(t, s.Options.Bucket.Raw().Delete(ctx, key))
					}
				}
				if found, err := c.VerifyVolume(ctx, "v"); err != nil || len(found.Damaged) == 0 {
					t.Fatalf("no damage: %+v, %v", found, err)
				}
				time.Sleep(time.Second)

				request := "POST /v1/volumes/v/" + verb
				s.Call(s.Admin, request, map[string]string{"snapshot": "bad"}, api.ReasonBucketDamaged)
				s.Call(s.Admin, request, map[string]string{"snapshot": "good"}, "")
				NoError(t, ErrorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))

				s.Wipe()
				other := s.W.NewSite("b", SiteOptions{Bucket: s.Options.Bucket})
				NoError(t, ErrorOf(other.Client().RestoreVolume(ctx, api.RestoreVolume{From: s.Options.Bucket.URL, Volume: "v", Force: true})))
				NoError(t, ErrorOf(other.Client().CreateTarget(ctx, api.CreateTarget{Name: IQN})))
				WantFirstByte(other, "v", 1, 'a')
			})
		})
	}
}
