package cluster

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// A server has just lost power, and still has its lease. It owns the fewest volumes, so it would be
// the first choice for a new one, which nobody could then take over.
func TestVolumeFromWitnessAvoidsDeadServer(t *testing.T) {
	image := bytes.Repeat([]byte{'i'}, 1<<20)
	for name, add := range map[string]func(ctx context.Context, c *api.Client, bucket string) error{
		"create": func(ctx context.Context, c *api.Client, _ string) error {
			return ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: 1 << 20}))
		},
		"import": func(ctx context.Context, c *api.Client, _ string) error {
			r := api.ImportImage{Volume: api.CreateVolume{Name: "new"}, Format: "raw", Length: int64(len(image))}
			return ErrorOf(c.ImportImage(ctx, r, bytes.NewReader(image)))
		},
		"import in passes": func(ctx context.Context, c *api.Client, _ string) error {
			return ErrorOf(c.BeginImport(ctx, "new", api.BeginImport{Source: "disk", SourceBytes: 1 << 20}))
		},
		"clone": func(ctx context.Context, c *api.Client, _ string) error {
			return ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "new"}))
		},
		"restore": func(ctx context.Context, c *api.Client, bucket string) error {
			return ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: bucket, Volume: "old", As: "new"}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "create" {
				testtier.System.Only(t)
			}
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				s := NewPlacedSite(w, "abw")
				live, dead, witness := s.Nodes[0], s.Nodes[1], s.Nodes[2]
				NoError(t, ErrorOf(live.Client.CreateVolume(ctx, api.CreateVolume{Name: "old", SizeBytes: 1 << 20})))
				NoError(t, ErrorOf(live.Client.WaitVolume(ctx, "old", api.WaitVolume{Level: "object"})))
				NoError(t, live.Client.DeleteVolume(ctx, "old", api.DeleteVolume{}))
				live.MustServe(s.Disk, 'a')
				raft := live.Gateway().Parts.Member.Raft
				NoError(t, raft.Transfer(ctx, raft.ID())) // an election would use up the lease

				dead.Isolate(name != "import") // otherwise it refuses connections, as after a kill
				dead.Crash()
				NoError(t, add(ctx, witness.Client, s.Options.Bucket.URL))
				s.Await("the live server serves the new volume", func() bool {
					v, err := live.Client.Volume(ctx, "new")
					return err == nil && v.Owner == live.ID().String() && v.ContractMet
				})
			})
		})
	}
}
