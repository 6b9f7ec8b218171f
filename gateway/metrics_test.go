package gateway

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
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

func TestHistoryMetrics(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), newSimSite(t, objectstore.NewMem())
		for _, name := range []string{"v", "plain"} {
			createVolume(t, s.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096})
		}
		series := func() map[string]float64 {
			families, err := s.registry.Gather()
			noError(t, err)
			values := map[string]float64{}
			for _, f := range families {
				if name, ok := strings.CutPrefix(f.GetName(), "isergate_volume_history_"); ok {
					for _, m := range f.Metric {
						values[m.Label[0].GetValue()+" "+name] = m.GetGauge().GetValue()
					}
				}
			}
			return values
		}
		noError(t, errorOf(s.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(3600.0)})))
		for _, b := range []byte("abc") {
			s.write("v", b)
			time.Sleep(time.Minute)
		}
		noError(t, errorOf(s.CollectVolume(ctx, "v", api.CollectVolume{DryRun: true})))
		if got := series(); len(got) != 3 || got["v seconds"] != 3600 || got["v kept_seconds"] < 180 || got["v kept_seconds"] > 200 || got["v bytes"] < 2*8192 {
			t.Errorf("%v", got)
		}
		noError(t, errorOf(s.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(0.0)})))
		if got := series(); len(got) != 0 {
			t.Errorf("without history: %v", got)
		}
	})
}
