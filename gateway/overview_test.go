package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
)

// BenchmarkOverview builds and encodes the overview of 1,000 mapped volumes, bypassing its cache.
func BenchmarkOverview(b *testing.B) {
	n, err := Start(b.Context(), Options{Config: testConfig(b), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Stop(context.Background())
	if _, err := n.volumes.Load().Update(func(s *catalog.State) error {
		for i := range 1000 {
			v := catalog.Volume{ID: uuid.New(), Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: n.buckets.Main}
			s.Volumes = append(s.Volumes, v)
			s.Targets = append(s.Targets, catalog.Target{Name: iqn + v.Name, LUNs: []catalog.LUN{{Volume: v.ID}}})
		}
		return nil
	}); err != nil {
		b.Fatal(err)
	}
	if err := n.volumes.Load().Start(b.Context()); err != nil {
		b.Fatal(err)
	}
	o, _ := n.Overview(b.Context())
	if states := o.Nodes[0].Status.VolumeStates; states["available"] != 1000 {
		b.Fatal(states, o.Volumes[0].Reason)
	}
	var text []byte
	for b.Loop() {
		_, _ = n.Operations(b.Context()) // builds a new overview
		text, _ = json.Marshal(o)
	}
	b.ReportMetric(float64(len(text)), "reply-bytes")
}
