package lifecycle

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/testtier"
)

// inBothModes runs a scenario on a standalone node and on a cluster of three. Afterwards an
// unrelated volume must be intact, no loss reported, and nothing left behind in any journal.
func inBothModes(t *testing.T, scenario func(t *testing.T, site []*node)) {
	t.Parallel()
	for mode, size := range map[string]int{"standalone": 1, "cluster": 3} {
		t.Run(mode, func(t *testing.T) {
			if size > 1 {
				testtier.System.Only(t)
			}
			if size > 1 && testing.Short() {
				t.Skip("waits for elections")
			}
			t.Parallel()
			site := newSite(t, size, "file://"+t.TempDir()+"/bucket")
			site[0].fill("bystander")
			scenario(t, site)
			site[0].verify("bystander")
			for _, n := range site {
				eventually(t, "the node drains", func() bool { return n.Drain(t.Context()) == nil })
				if left, _ := filepath.Glob(n.dir + "/data/*ting-*"); left != nil {
					t.Errorf("intents are left: %q", left)
				}
				history, err := n.Events(t.Context(), "")
				check(t, err)
				for _, e := range history {
					if e.Type == "writes_lost" || e.Type == "unknown_volume_in_journal" {
						t.Errorf("%+v", e)
					}
				}
			}
		})
	}
}

// steps yields a volume name for each step that the site goes through.
func steps(site []*node, all ...string) func(func(name, step string) bool) {
	return func(yield func(name, step string) bool) {
		for i, step := range all {
			if (len(site) == 1 || !strings.HasPrefix(step, "local:")) && !yield(fmt.Sprint("v", i), step) {
				return
			}
		}
	}
}

func (n *node) create(name string) error {
	_, err := n.CreateVolume(n.t.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20, OnUnmet: "error"})
	return err
}

func (n *node) fill(name string) {
	n.t.Helper()
	check(n.t, n.create(name))
	n.write(name)
}

func (n *node) restore(name string) error {
	_, err := n.RestoreVolume(n.t.Context(), api.RestoreVolume{From: n.bucket, Volume: name})
	return err
}

func (n *node) flush(name string) {
	n.t.Helper()
	_, err := n.WaitVolume(n.t.Context(), name, api.WaitVolume{Level: "object"})
	check(n.t, err)
}

// inBucket counts the restorable volumes of that name.
func (n *node) inBucket(name string) int {
	all, err := gateway.InspectBucket(n.t.Context(), n.bucket, true, new(gateway.ReadSoFar))
	check(n.t, err)
	return len(slices.DeleteFunc(all, func(v api.BucketVolume) bool { return v.Name != name }))
}

func TestLifecycleCreate(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n := site[0]
		for name, step := range steps(site, "local: intent written", "create: listed", "local: created", "opened") {
			n.awaitOpen()
			n.crashAt(step, func() error { return n.create(name) })
			n.start()
			if committed := step != "local: intent written"; n.lists(name) != committed {
				t.Fatalf("%s: listed is not %v", step, committed)
			} else if !committed {
				check(t, n.create(name))
			}
			n.write(name)
			n.verify(name)
			n.flush(name)
			if v := n.healthy(name); v.Generation != 1 || n.inBucket(name) != 1 {
				t.Errorf("%s: generation %d, %d volumes in the bucket", step, v.Generation, n.inBucket(name))
			}
		}
	})
}

// awaitOpen waits until every volume is healthy, so that the next "opened" step is a new volume's.
func (n *node) awaitOpen() {
	all, err := n.Volumes(n.t.Context())
	check(n.t, err)
	for _, v := range all {
		n.healthy(v.Name)
	}
}

func TestLifecycleRestore(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, origin := site[0], newSite(t, 1, site[0].bucket)[0]
		for name, step := range steps(site, "restore: loaded", "restore: detached", "restore: listed", "opened") {
			origin.fill(name)
			_, err := origin.ChangeVolume(t.Context(), name, api.ChangeVolume{Ack: new("object")})
			check(t, err)
			origin.flush(name)
			n.awaitOpen()
			n.crashAt(step, func() error { return n.restore(name) })
			n.start()
			if committed := step == "restore: listed" || step == "opened"; n.lists(name) != committed {
				t.Fatalf("%s: listed is not %v", step, committed)
			} else if !committed {
				check(t, n.restore(name))
			}
			n.verify(name)
			n.write(name)
			n.flush(name)
			if v := n.healthy(name); v.Policy != (api.Policy{Ack: "object", Flush: "object", OnUnmet: "error"}) {
				t.Errorf("%s: policy %+v", step, v.Policy)
			}
		}
		// At ack=local a failover reports lost writes. A restore is no failover.
		origin.fill("local")
		origin.flush("local")
		check(t, n.restore("local"))
		n.write("local")
	})
}

// interruptDeletion kills the owner at a step and waits until the deletion has finished unaided.
// In a cluster, an owner that dies at the first step stays down until another node has finished.
func interruptDeletion(t *testing.T, site []*node, name, step string, how api.DeleteVolume) {
	n, other := site[0], site[len(site)-1]
	n.crashAt(step, func() error { return other.DeleteVolume(t.Context(), name, how) })
	if n != other && step == "delete: marked" {
		eventually(t, "the next owner finishes the deletion", func() bool { return !other.lists(name) })
	}
	n.start()
	eventually(t, "the deletion resumes after "+step, func() bool { return !n.lists(name) })
}

func TestLifecycleDelete(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n := site[0]
		for name, step := range steps(site, "delete: marked", "delete: uploaded", "local: intent written", "delete: unlisted", "local: forgotten", "dropped") {
			n.fill(name)
			interruptDeletion(t, site, name, step, api.DeleteVolume{})
			check(t, n.restore(name))
			n.verify(name)
		}
	})
}

func TestLifecyclePurge(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n := site[0]
		for name, step := range steps(site, "delete: marked", "purge: tombstoned", "dropped", "purge: objects deleted", "local: intent written", "delete: unlisted") {
			n.fill(name)
			n.flush(name)
			n.write(name)
			interruptDeletion(t, site, name, step, api.DeleteVolume{Purge: true})
			if err := n.restore(name); api.CodeOf(err) != api.CodeNotFound {
				t.Errorf("%s: restore of a purged volume: %v", step, err)
			}
			check(t, filepath.WalkDir(strings.TrimPrefix(n.bucket, "file://"), func(path string, _ fs.DirEntry, _ error) error {
				if object, _ := os.ReadFile(path); bytes.Contains(object, content(name)[:512]) {
					t.Errorf("%s: %s still holds the volume's data", step, path)
				}
				return nil
			}))
		}
	})
}

func TestLifecycleMistakes(t *testing.T) {
	inBothModes(t, func(t *testing.T, site []*node) {
		n, other, ctx := site[0], site[len(site)-1], t.Context()
		refused := func(what string, err error, code api.Code) {
			t.Helper()
			if err == nil || api.CodeOf(err) != code {
				t.Errorf("%s: got %v, want %s", what, err, code)
			}
		}
		n.fill("v")
		n.flush("v")
		refused("create with a name in use", other.create("v"), api.CodeConflict)
		refused("restore over the live volume", other.restore("v"), api.CodeConflict)
		_, err := other.ChangeVolume(ctx, "v", api.ChangeVolume{SizeBytes: new(int64(2 << 20)), Ack: new("disk")})
		refused("a half valid change", err, api.CodeInvalid)
		if size := n.healthy("v").SizeBytes; size != 1<<20 {
			t.Errorf("a refused change resized the volume to %d", size)
		}

		// A delete that waits for the bucket is interrupted: the volume stays.
		dir := strings.TrimPrefix(n.bucket, "file://")
		check(t, os.Rename(dir, dir+".away"))
		n.write("v")
		waiting, interrupt := context.WithCancel(ctx)
		defer interrupt()
		go func() { _ = other.DeleteVolume(waiting, "v", api.DeleteVolume{}) }()
		eventually(t, "the deletion waits", func() bool { v, _ := n.Volume(ctx, "v"); return v.State == volume.StateDeleting })
		refused("a second delete", n.DeleteVolume(ctx, "v", api.DeleteVolume{}), api.CodeConflict)
		interrupt()
		n.verify("v")
		check(t, os.Rename(dir+".away", dir))
		n.flush("v")

		// Another site restores the volume while its purge is interrupted: the purge gives up.
		elsewhere := newSite(t, 1, n.bucket)[0]
		check(t, elsewhere.restore("v"))
		n.crashAt("delete: marked", func() error { return n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}) })
		n.start()
		eventually(t, "the purge is refused", func() bool { v, _ := n.Volume(ctx, "v"); return v.State == "fenced" })
		refused("purge of another site's volume", other.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}), api.CodeUnavailable)
		check(t, other.DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
		elsewhere.verify("v")
	})
}
