package gateway

import (
	"strings"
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

func TestMirrorWaitChecksWhatACloneInheritsFromAPurgedVolume(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx, s := w.t, w.t.Context(), &jobScene{simWorld: w}
			c := s.start(1, nil)
			d := worldDisk(s.node, api.CreateVolume{})
			s.upload(d, 'a')
			s.unmapped(d)
			var data string
			for key, body := range s.link.bucket.objects() {
				if strings.Contains(key, "/log/") && len(body) > volumelog.HeaderBlock {
					data = key
				}
			}
			noError(t, errorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})))
			noError(t, c.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
			if damaged {
				noError(t, s.link.bucket.raw().Delete(ctx, data))
			}
			noError(t, errorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: w.newBucket("second").url})))
			if _, err := c.WaitMirror(ctx, "m", api.WaitMirror{TimeoutSeconds: 30}); (err != nil) != damaged || damaged && !strings.Contains(err.Error(), data) {
				t.Errorf("damaged %t: %v", damaged, err)
			}
		})
	}
}
