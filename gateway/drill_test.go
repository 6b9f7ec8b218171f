package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/internal/admin/switchover"
)

// The drill must not advise a restore, which would take the volume from the running site.
func TestDrillNamesAVolumeThatIsCreatedMeanwhile(t *testing.T) {
	runLoneSite(t, siteOptions{nodes: 1}, func(t *testing.T, p *sitePair) {
		keys := &p.b.nodes[0].gateway().keys
		record, err := switchover.FindRecord(t.Context(), p.bucket.raw(), keys, "", uuid.Nil)
		noError(t, err)
		p.create(p.a, "new", "")
		time.Sleep(recordDelay)
		drill := new(Drill).examine(t.Context(), p.bucket.raw(), keys, record)
		if len(drill.Obstacles) > 0 || len(drill.Warnings) != 1 || !strings.Contains(drill.Warnings[0], "repeat the drill") {
			t.Errorf("obstacles %q, warnings %q", drill.Obstacles, drill.Warnings)
		}
	})
}
