package volumes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestNoVolumeHistograms(t *testing.T) {
	t.Parallel()
	const count = "isergate_volume_operation_duration_seconds_count"
	histogram := regexp.MustCompile(`_(bucket|sum|count)\{[^}]*volume="a"`)
	for setting, want := range map[bool]string{false: count + `{op="write",volume="a"} 1`, true: count + `{op="write"} 2`} {
		c := NodeConfig(t)
		c.Metrics.NoVolumeHistograms = setting
		n := StartNode(t, c)
		for _, name := range []string{"a", "b"} {
			WriteBlocks(t, CreateVolume(t, n, api.CreateVolume{Name: name, SizeBytes: 1 << 20}).Medium(), 0, make([]byte, 4096))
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
	Simulated(t, func(t *testing.T) {
		ctx, s := t.Context(), NewSimSite(t, objectstore.NewMem())
		for _, name := range []string{"v", "plain"} {
			CreateVolume(t, s.Node, api.CreateVolume{Name: name, SizeBytes: 1 << 20, BlockSize: 4096})
		}
		series := func() map[string]float64 {
			families, err := s.Parts.Registry.Gather()
			NoError(t, err)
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
		NoError(t, ErrorOf(s.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(3600.0)})))
		for _, b := range []byte("abc") {
			s.Write("v", b)
			time.Sleep(time.Minute)
		}
		NoError(t, ErrorOf(s.CollectVolume(ctx, "v", api.CollectVolume{DryRun: true})))
		if got := series(); len(got) != 3 || got["v seconds"] != 3600 || got["v kept_seconds"] < 180 || got["v kept_seconds"] > 200 || got["v bytes"] < 2*8192 {
			t.Errorf("%v", got)
		}
		NoError(t, ErrorOf(s.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(0.0)})))
		if got := series(); len(got) != 0 {
			t.Errorf("without history: %v", got)
		}
	})
}

func addVolumes(t testing.TB, n *Node, from, to int) {
	for i := from; i < to; i++ {
		r := api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 30, Target: fmt.Sprint("iqn.2026-11.com.example:t", i/200)}
		if _, err := n.CreateVolume(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
}

// countedResponse keeps only the length of the body.
type countedResponse struct {
	*httptest.ResponseRecorder
	bytes int
}

func (w *countedResponse) Write(p []byte) (int, error) {
	w.bytes += len(p)
	return len(p), nil
}

func scrapeBytes(h http.Handler, encoding string) int {
	w, req := &countedResponse{ResponseRecorder: httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, "/metrics", nil)
	req.Header.Set("Accept-Encoding", encoding)
	h.ServeHTTP(w, req)
	return w.bytes
}

// A volume has about 190 series, and the Prometheus client allocates several objects for each. The test
// is not parallel, because it counts the allocations of the process.
func TestScrapeAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSimSite(t, objectstore.NewMem())
		client := promhttp.HandlerFor(s.Parts.Registry, promhttp.HandlerOpts{})
		allocations := func(from, to int) (direct, ofClient float64) {
			addVolumes(t, s.Node, from, to)
			synctest.Wait()
			return testing.AllocsPerRun(2, func() { scrapeBytes(s.Metrics(), "") }), testing.AllocsPerRun(2, func() { scrapeBytes(client, "") })
		}
		few, fewOfClient := allocations(0, 10)
		many, manyOfClient := allocations(10, 30)
		perVolume, ofClient := (many-few)/20, (manyOfClient-fewOfClient)/20
		if t.Logf("%.0f allocations for each volume, and %.0f through the client", perVolume, ofClient); perVolume > min(190, ofClient/10) {
			t.Error("want less than one for each series, and a tenth of the client's")
		}

		s.Write("v0", 'a')
		synctest.Wait()
		lines := func(h http.Handler) []string {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			return slices.DeleteFunc(slices.Sorted(strings.Lines(w.Body.String())), func(l string) bool { return !strings.Contains(l, "isergate_") })
		}
		if got, want := lines(s.Metrics()), lines(client); !slices.Equal(got, want) {
			t.Errorf("the scrape's %d lines differ from the %d of the Prometheus client", len(got), len(want))
		}
	})
}

// BenchmarkScrape serves 1,000 volumes directly and, as for protobuf, through the Prometheus client.
func BenchmarkScrape(b *testing.B) {
	n := StartNode(b, NodeConfig(b))
	addVolumes(b, n, 0, 1000)
	for name, h := range map[string]http.Handler{"direct": n.Metrics(), "client": promhttp.HandlerFor(n.Parts.Registry, promhttp.HandlerOpts{})} {
		for _, encoding := range []string{"identity", "gzip"} {
			b.Run(name+"/"+encoding, func(b *testing.B) {
				b.ReportAllocs()
				size := 0
				for b.Loop() {
					size = scrapeBytes(h, encoding)
				}
				b.ReportMetric(float64(size), "body-bytes")
			})
		}
	}
}
