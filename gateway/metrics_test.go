package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestNoVolumeHistograms(t *testing.T) {
	t.Parallel()
	const count = "isergate_volume_operation_duration_seconds_count"
	perVolume := map[bool]int{}
	for setting, want := range map[bool]string{false: count + `{op="write",volume="a"} 1`, true: count + `{op="write"} 2`} {
		c := testConfig(t)
		c.Metrics.NoVolumeHistograms = setting
		n := startNode(t, c)
		for _, name := range []string{"a", "b"} {
			writeBlocks(t, createVolume(t, n, api.CreateVolume{Name: name, SizeBytes: 1 << 20}).Medium(), 0, make([]byte, 4096))
		}
		if err := n.DeleteVolume(t.Context(), "b", api.DeleteVolume{Purge: true}); err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		n.Metrics().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if text := w.Body.String(); !strings.Contains(text, want+"\n") || strings.Contains(text, `volume="b"`) {
			t.Errorf("setting %v: want %s, and no series of the deleted volume", setting, want)
		}
		perVolume[setting] = strings.Count(w.Body.String(), `volume="a"`)
	}
	if t.Logf("series per volume: %v", perVolume); perVolume[false]-perVolume[true] != 6*21 {
		t.Error("the setting must remove six histograms of 21 series, and nothing else")
	}
}
