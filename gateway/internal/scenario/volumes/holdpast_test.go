package volumes

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestPastStateIsExportedThroughAnyNode(t *testing.T) {
	RunChurnSite(t, SiteOptions{Nodes: 3}, func(t *testing.T, s ChurnSite) {
		ctx, c := t.Context(), s.Client()
		upload := func(fill byte) {
			NoError(t, s.Write("v", 0, fill))
			NoError(t, ErrorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
		}
		NoError(t, s.Create("v"))
		never := func(api.Snapshot) error { t.Error("a state was held"); return nil }
		MustFailBecause(t, c.HoldPast(ctx, "v", time.Now(), never), api.ReasonNotInHistory, "keeps no history")
		NoError(t, ErrorOf(c.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(3600.0)})))
		upload(1)
		at := time.Now()
		want, err := DiskSum(ctx, c, "v")
		NoError(t, err)
		time.Sleep(time.Second)
		upload(2)

		owner, other := s.OwnerAndOther("v")
		for i, n := range []*SimNode{owner, other, other} {
			NoError(t, n.Client.HoldPast(ctx, "v", at, func(held api.Snapshot) error {
				if held.Created.After(at) {
					t.Errorf("got the state of %v for %v", held.Created, at)
				}
				time.Sleep(20 * time.Second)
				err := WantSum(ctx, n.Client, "v@"+held.Name, KeptDisk{Content: want})
				if i == 2 {
					owner.Crash()
				}
				return err
			}))
			NoError(t, RetrySimulated(func() error {
				left, err := other.Client.Snapshots(ctx, "v")
				if err == nil && len(left) > 0 {
					return api.Errorf(api.CodeConflict, "snapshot %s stays", left[0].Name)
				}
				return err
			}))
		}
	})
}
