package gateway

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

func TestResizeDuringRollback(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, site := t.Context(), newSimSite(t, objectstore.NewMem())
		createVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		site.write("v", 'a')
		noError(t, errorOf(site.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		site.link.beforePut(func(string) error { return objectstore.ErrTransient })
		site.write("v", 'b')
		done := make(chan error, 1)
		go func() { done <- errorOf(site.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"})) }()
		time.Sleep(time.Second) // simulated; the rollback now waits for the upload

		grow := api.ChangeVolume{SizeBytes: new(int64(2 << 20))}
		if _, err := site.ChangeVolume(ctx, "v", grow); api.CodeOf(err) != api.CodeConflict || api.ReasonOf(err) != api.ReasonInProgress {
			t.Errorf("got %s (%v), want a conflict", api.CodeOf(err), err)
		}
		site.link.heal()
		noError(t, <-done)
		noError(t, errorOf(site.ChangeVolume(ctx, "v", grow)))
		site.holds("v", 'a')
	})
}
