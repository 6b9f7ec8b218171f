package driver

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestStopTrimWaitsOnlyForItsVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		n, running := new(Node), &runningTrim{"a", cancel, make(chan struct{})}
		n.trimming.Store(running)
		if err := n.stopTrim(t.Context(), "b"); err != nil || ctx.Err() != nil {
			t.Errorf("for another volume: %v, and the trim's context has %v", err, ctx.Err())
		}
		stopped := make(chan error, 1)
		go func() { stopped <- n.stopTrim(t.Context(), "a") }()
		if synctest.Wait(); ctx.Err() == nil || len(stopped) > 0 {
			t.Error("the trim was not both cancelled and awaited")
		}
		close(running.done)
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}
