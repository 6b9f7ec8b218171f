package gateway_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/internal/admin/switchover"
	"github.com/isergate/isergate/gateway/internal/seam"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// The drill must not advise a restore, which would take the volume from the running site.
func TestDrillNamesAVolumeThatIsCreatedMeanwhile(t *testing.T) {
	RunLoneSite(t, SiteOptions{Nodes: 1}, func(t *testing.T, p *SitePair) {
		keys := p.B.Nodes[0].Gateway().Parts.Keys
		record, err := switchover.FindRecord(t.Context(), p.Bucket.Raw(), keys, "", uuid.Nil)
		NoError(t, err)
		p.Create(p.A, "new", "")
		time.Sleep(RecordDelay)
		drill := seam.Examine(t.Context(), p.Bucket.Raw(), keys, record).(gateway.DrillResult)
		if len(drill.Obstacles) > 0 || len(drill.Warnings) != 1 || !strings.Contains(drill.Warnings[0], "repeat the drill") {
			t.Errorf("obstacles %q, warnings %q", drill.Obstacles, drill.Warnings)
		}
	})
}
