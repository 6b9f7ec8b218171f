package sites

import (
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestSwitchKeepsThePinOfARestoredClone(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, w := t.Context(), WorldOf(t)
		first, second := w.NewBucket("first"), w.NewBucket("second")
		site := w.NewSite("a", SiteOptions{Bucket: first, Level: 4})
		c := site.Client()
		parent, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		NoError(t, err)
		clone, err := c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})
		NoError(t, err)
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: second.URL})))
		NoError(t, ErrorOf(c.WaitMirror(ctx, "m", api.WaitMirror{})))
		site.Link(first).Cut(parent.UUID + "/log/") // the release stays in the journal
		NoError(t, c.DeleteVolume(ctx, "c", api.DeleteVolume{Purge: true}))
		site.Link(first).Cut("")
		NoError(t, ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: second.URL, Volume: "c"})))

		WantCode(t, ErrorOf(c.SwitchToMirror(ctx, "m", api.SwitchToMirror{})), api.CodeConflict, "would lose its pin")
		NoError(t, ErrorOf(c.FinalizeUpgrade(ctx)))
		NoError(t, ErrorOf(c.SwitchToMirror(ctx, "m", api.SwitchToMirror{})))
		NoError(t, c.Drain(ctx))
		NoError(t, volumelog.CheckCopy(ctx, second.Raw(), uuid.MustParse(clone.UUID), volumelog.Uploaded{}, volumelog.DepthPayloads))
	})
}

func TestMirrorWaitChecksWhatACloneInheritsFromAPurgedVolume(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx, s := w.T, w.T.Context(), &JobScene{SimWorld: w}
			c := s.Start(1, nil)
			d := WorldDisk(s.Node, api.CreateVolume{})
			s.Upload(d, 'a')
			s.Unmapped(d)
			var data string
			for key, body := range s.Link.Target.Objects() {
				if strings.Contains(key, "/log/") && len(body) > volumelog.HeaderBlock {
					data = key
				}
			}
			NoError(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})))
			NoError(t, c.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
			if damaged {
				NoError(t, s.Link.Target.Raw().Delete(ctx, data))
			}
			NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: w.NewBucket("second").URL})))
			if _, err := c.WaitMirror(ctx, "m", api.WaitMirror{TimeoutSeconds: 30}); (err != nil) != damaged || damaged && !strings.Contains(err.Error(), data) {
				t.Errorf("damaged %t: %v", damaged, err)
			}
		})
	}
}
