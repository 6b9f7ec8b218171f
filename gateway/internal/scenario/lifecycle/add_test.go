package lifecycle

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// A node that is down while a volume is deleted and restored to an earlier state still has the
// discarded writes when it returns.
func TestRestoreWhileReplicaIsDown(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for elections")
	}
	t.Parallel()
	site := newSite(t, 3, "file://"+t.TempDir()+"/bucket")
	n, absent, ctx := site[0], site[2], t.Context()
	dir := strings.TrimPrefix(n.bucket, "file://") + "/objects/volumes"
	backup := t.TempDir() + "/volumes"
	n.fill("v")
	id := n.healthy("v").UUID
	n.flush("v")
	check(t, os.CopyFS(backup, os.DirFS(dir)))
	for range 4 {
		n.attach("v", func(l *initiator.LUN) error { return l.Write(ctx, 0, bytes.ToUpper(content("v")), false) })
	}
	n.flush("v")
	var status api.Status
	eventually(t, "the replica saves its map", func() bool {
		status, _ = absent.Status(ctx)
		return status.Node != "" && status.DirtyBytes == 0 && absent.Drain(ctx) == nil
	})
	absent.crashAt("opened", func() error { return site[1].create("second") })

	check(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{}))
	check(t, os.Rename(dir+"/"+id, backup+"/discarded"))
	check(t, os.Rename(backup+"/"+id, dir+"/"+id))
	check(t, n.restore("v"))
	absent.start()
	n.healthy("v")
	n.crashAt("opened", func() error { return site[1].create("third") })
	eventually(t, "the node with the fewest volumes takes over", func() bool {
		v, _ := absent.Volume(ctx, "v")
		return v.Owner == status.Node
	})
	n.start()
	absent.verify("v")
}
