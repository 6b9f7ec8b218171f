package bucketcmd

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

func TestStandbyRefusesToPurgeAFollowedVolume(t *testing.T) {
	id := uuid.New()
	s := api.Standby{Buckets: []string{"mem://a"}, ReportAgeSeconds: new(10.0), Volumes: []api.StandbyVolume{{UUID: id.String()}}}
	if refuseFollowed(s, "mem://a", id) == nil || refuseFollowed(s, "mem://copy", id) != nil || refuseFollowed(s, "mem://a", uuid.New()) != nil {
		t.Error("only that volume in that bucket must be refused")
	}
	if s.ReportAgeSeconds = new(600.0); refuseFollowed(s, "mem://a", id) != nil {
		t.Error("a lost site's volume is refused")
	}
}
