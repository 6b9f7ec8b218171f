package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
)

// BenchmarkOverview builds and encodes the overview of 1,000 mapped volumes, bypassing its cache.
func BenchmarkOverview(b *testing.B) {
	c := testConfig(b)
	c.Bucket.URL = "mem:"
	if err := os.Mkdir(c.DataDir, 0o700); err != nil {
		b.Fatal(err)
	}
	file, err := catalog.OpenFile(c.DataDir)
	if err != nil {
		b.Fatal(err)
	}
	// One commit, left as by interrupted creations, is much quicker than 1,000 commands.
	if _, err := file.Update(func(s *catalog.State) error {
		for i := range 1000 {
			v := catalog.Volume{ID: uuid.New(), Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: c.Bucket.URL}
			if err := os.WriteFile(c.DataDir+"/creating-"+v.ID.String(), nil, 0o600); err != nil {
				return err
			}
			s.Volumes = append(s.Volumes, v)
			s.Targets = append(s.Targets, catalog.Target{Name: iqn + v.Name, LUNs: []catalog.LUN{{Volume: v.ID}}})
		}
		return nil
	}); err != nil {
		b.Fatal(err)
	}
	n, err := Start(b.Context(), Options{Config: c, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Stop(context.Background())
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
