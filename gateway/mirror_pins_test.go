package gateway

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestSwitchKeepsThePinOfARestoredClone(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, w := t.Context(), worldOf(t)
		first, second := w.newBucket("first"), w.newBucket("second")
		site := w.newSite("a", siteOptions{bucket: first, level: 4})
		c := site.client()
		parent, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		noError(t, err)
		clone, err := c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})
		noError(t, err)
		noError(t, errorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: second.url})))
		noError(t, errorOf(c.WaitMirror(ctx, "m", api.WaitMirror{})))
		site.link(first).cut(parent.UUID + "/log/") // the release stays in the journal
		noError(t, c.DeleteVolume(ctx, "c", api.DeleteVolume{Purge: true}))
		site.link(first).cut("")
		noError(t, errorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: second.url, Volume: "c"})))

		wantCode(t, errorOf(c.SwitchToMirror(ctx, "m", api.SwitchToMirror{})), api.CodeConflict, "would lose its pin")
		noError(t, errorOf(c.FinalizeUpgrade(ctx)))
		noError(t, errorOf(c.SwitchToMirror(ctx, "m", api.SwitchToMirror{})))
		noError(t, c.Drain(ctx))
		noError(t, volumelog.CheckCopy(ctx, second.raw(), uuid.MustParse(clone.UUID), volumelog.Uploaded{}, volumelog.DepthPayloads))
	})
}
