package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// The stores refuse the first attempt of every request, so any path without a retry fails.
func TestCommandsOutlastThrottling(t *testing.T) {
	const forgetAfter = 20 * time.Second
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, s, far := w.t, w.t.Context(), &jobScene{simWorld: w}, w.newBucket("far")
		c := s.start(1, nil)
		d := worldDisk(s.node, api.CreateVolume{Encrypt: true, HistorySeconds: 600})
		s.upload(d, 'a')
		s.upload(d, 'b')
		s.unmapped(d)
		for _, link := range []*simLink{s.link, s.site.link(far)} {
			refused := map[string]time.Time{}
			link.intercept(func(op objectstore.Op, key string) (err error) {
				link.locked(func() {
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
		run("mirror add", errorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.url})))
		run("snapshot create", errorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		run("snapshot wait", errorOf(c.WaitSnapshot(ctx, "v", "s")))
		run("volume gc", errorOf(c.CollectVolume(ctx, "v", api.CollectVolume{GraceSeconds: new(0.0), Wait: true})))
		run("volume verify", errorOf(c.VerifyVolume(ctx, "v")))
		run("volume clone", errorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: "c", Snapshot: "s"})))
		run("volume export", c.ExportImage(ctx, "v@s", func(image diskimage.Source) error { return errorOf(image.Next(ctx, 0)) }))
		run("volume flatten", errorOf(c.FlattenVolume(ctx, "c")))
		run("volume rollback", errorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"})))
		run("volume revert", errorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})))
		run("mirror wait", errorOf(c.WaitMirror(ctx, "far", api.WaitMirror{Verify: true})))
		checked, err := c.CheckRecovery(ctx, "v")
		if run("recovery check", err); len(those(checked.Checks, func(x api.RecoveryCheck) bool { return x.Result == api.RecoveryProved })) != 2 {
			t.Errorf("recovery check: %+v", checked)
		}
		run("key rotate", errorOf(c.RotateKeys(ctx)))
		run("drain", c.Drain(ctx))
		run("volume delete", c.DeleteVolume(ctx, "c", api.DeleteVolume{}))
		found, err := c.Restorable(ctx, s.link.bucket.url)
		if run("volume restore --list", err); len(found) == 1 {
			run("volume restore", errorOf(c.RestoreVolume(ctx, found[0])))
		}
		run("volume delete --purge", c.DeleteVolume(ctx, "c", api.DeleteVolume{Purge: true}))
		run("snapshot delete", c.DeleteSnapshot(ctx, "v", "s"))
		run("mirror remove", c.RemoveMirror(ctx, "far"))
	})
}
