package volumes

import (
	"encoding/json"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/sitetest"
)

// A rate of destage holds, is shown, and is what a wait for the object level names.
func TestDestageLimitIsShown(t *testing.T) {
	c := NodeConfig(t)
	window, err := config.ParseWindow("daily 00:00-24:00 64KiB/s")
	if err != nil {
		t.Fatal(err)
	}
	c.Destage.Windows, c.Destage.TimeZone = []config.Window{window}, "Asia/Tokyo"
	sitetest.FullJournal(&c)
	if faults := c.Complete(); faults != nil {
		t.Fatal(faults)
	}
	n := StartNode(t, c)
	v := CreateVolume(t, n, api.CreateVolume{Name: "a", SizeBytes: 64 << 20, Compress: new(false)})
	volume, err := v.Served()
	if err != nil {
		t.Fatal(err)
	}
	const size = 4 << 20 // a minute at that rate
	l, err := volume.Reserve(t.Context(), 0, size)
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Commit(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	_, err = n.WaitVolume(t.Context(), "a", api.WaitVolume{Level: "object", TimeoutSeconds: 0.2})
	WantCode(t, err, api.CodeTimeout, "destage is limited to 64KiB/s until ")
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if d := s.Destage; d.BytesPerSecond != 64<<10 || d.Window != "daily 00:00-24:00" || d.Until == nil || !d.Until.After(time.Now()) {
		t.Errorf("%+v", d)
	}
	if text, err := json.Marshal(s.Destage); err != nil || !strings.Contains(string(text), `T00:00:00+09:00","time_zone":"Asia/Tokyo"`) {
		t.Errorf("%s, %v", text, err)
	}
	if s.DirtyBytes != size || s.Forecast.RPOSeconds <= 0 {
		t.Errorf("%d bytes dirty, %+v", s.DirtyBytes, s.Forecast)
	}
	answer := httptest.NewRecorder()
	n.Metrics().ServeHTTP(answer, httptest.NewRequest("GET", "/metrics", nil))
	lines := strings.Split(answer.Body.String(), "\n")
	for _, want := range []string{"isergate_destage_limit_bytes_per_second 65536", `isergate_events_total{severity="error",type="budget_fills"} 0`, `isergate_volume_writers_slowed{volume="a"} 0`} {
		if !slices.Contains(lines, want) {
			t.Errorf("no metric %s", want)
		}
	}
}
