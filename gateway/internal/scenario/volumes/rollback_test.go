package volumes

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestResizeDuringRollback(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, site := t.Context(), NewSimSite(t, objectstore.NewMem())
		CreateVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		site.Write("v", 'a')
		NoError(t, ErrorOf(site.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		site.Link.BeforePut(func(string) error { return objectstore.ErrTransient })
		site.Write("v", 'b')
		done := make(chan error, 1)
		go func() { done <- ErrorOf(site.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"})) }()
		time.Sleep(time.Second) // simulated; the rollback now waits for the upload

		grow := api.ChangeVolume{SizeBytes: new(int64(2 << 20))}
		if _, err := site.ChangeVolume(ctx, "v", grow); api.CodeOf(err) != api.CodeConflict || api.ReasonOf(err) != api.ReasonInProgress {
			t.Errorf("got %s (%v), want a conflict", api.CodeOf(err), err)
		}
		site.Link.Heal()
		NoError(t, <-done)
		NoError(t, ErrorOf(site.ChangeVolume(ctx, "v", grow)))
		site.Holds("v", 'a')
	})
}
