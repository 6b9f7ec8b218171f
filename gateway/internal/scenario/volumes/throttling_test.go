package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// The stores refuse the first attempt of every request, so any path without a retry fails.
func TestCommandsOutlastThrottling(t *testing.T) {
	const forgetAfter = 20 * time.Second
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, s, far := w.T, w.T.Context(), &JobScene{SimWorld: w}, w.NewBucket("far")
		c := s.Start(1, nil)
		d := WorldDisk(s.Node, api.CreateVolume{Encrypt: true, HistorySeconds: 600})
		s.Upload(d, 'a')
		s.Upload(d, 'b')
		s.Unmapped(d)
		for _, link := range []*SimLink{s.Link, s.Site.Link(far)} {
			refused := map[string]time.Time{}
			link.Intercept(func(op objectstore.Op, key string) (err error) {
				link.Locked(func() {
					if op == objectstore.OpPut { // some get a new key with each attempt
						key = key[:strings.LastIndexByte(key, '/')+1]
					}
					if request := string(op) + key; time.Since(refused[request]) > forgetAfter {
						refused[request], err = time.Now(), faulty.Refusal(429, "TooManyRequests", nil)
					}
				})
				return err
			})
		}
		run := func(command string, err error) {
			if t.Helper(); err != nil {
				t.Errorf("%s: %v", command, err)
			}
			time.Sleep(forgetAfter)
		}
		run("mirror add", ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL})))
		run("snapshot create", ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		run("snapshot wait", ErrorOf(c.WaitSnapshot(ctx, "v", "s")))
		run("volume gc", ErrorOf(c.CollectVolume(ctx, "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true})))
		run("volume verify", ErrorOf(c.VerifyVolume(ctx, "v")))
		run("volume clone", ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c", Snapshot: "s"})))
		run("volume export", c.ExportImage(ctx, "v@s", func(image diskimage.Source) error { return ErrorOf(image.Next(ctx, 0)) }))
		run("volume flatten", ErrorOf(c.FlattenVolume(ctx, "c")))
		run("volume rollback", ErrorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"})))
		run("volume revert", ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})))
		run("mirror wait", ErrorOf(c.WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		checked, err := c.CheckRecovery(ctx, "v")
		if run("recovery check", err); len(Those(checked.Checks, func(x api.RecoveryCheck) bool { return x.Result == api.RecoveryProved })) != 2 {
			t.Errorf("recovery check: %+v", checked)
		}
		run("key rotate", ErrorOf(c.RotateKeys(ctx)))
		run("drain", c.Drain(ctx))
		run("volume delete", c.DeleteVolume(ctx, "c", api.DeleteVolume{}))
		found, err := c.Restorable(ctx, s.Link.Target.URL)
		if run("volume restore --list", err); len(found) == 1 {
			run("volume restore", ErrorOf(c.RestoreVolume(ctx, found[0])))
		}
		run("volume delete --purge", c.DeleteVolume(ctx, "c", api.DeleteVolume{Purge: true}))
		run("snapshot delete", c.DeleteSnapshot(ctx, "v", "s"))
		run("mirror remove", c.RemoveMirror(ctx, "far"))
	})
}
