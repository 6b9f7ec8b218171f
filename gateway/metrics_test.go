package gateway

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestNoVolumeHistograms(t *testing.T) {
	t.Parallel()
	const count = "isergate_volume_operation_duration_seconds_count"
	histogram := regexp.MustCompile(`_(bucket|sum|count)\{[^}]*volume="a"`)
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
		// The number of other series varies: some appear only with a forecast or a measurement.
		all, histograms := strings.Count(w.Body.String(), `volume="a"`), len(histogram.FindAllString(w.Body.String(), -1))
		if want := map[bool]int{false: 6 * 21}[setting]; histograms != want || all-histograms < 60 {
			t.Errorf("setting %v: %d of %d series belong to histograms, want %d", setting, histograms, all, want)
		}
	}
}
