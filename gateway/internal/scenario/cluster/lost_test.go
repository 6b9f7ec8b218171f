package cluster

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ends waits until a volume is out of service for one of these reasons.
func ends(t *testing.T, v *volume.Volume, states ...cache.State) cache.State {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		for _, s := range states {
			if v.Status().State == s {
				return s
			}
		}
	}
	t.Fatalf("the volume is %s", v.Status().State)
	return ""
}

// A write that was on its way when its LUN was unmapped is in the bucket, or was never acknowledged, however long the deletion takes.
func TestDeleteWithAWriteUnderWay(t *testing.T) {
	t.Parallel()
	cfg := NodeConfig(t)
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096, Target: IQN})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	l, err := v.Medium().Reserve(ctx, scsi.Extent{LBA: 9, Blocks: 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	WriteBlocks(t, v.Medium(), 1, make([]byte, 4096))
	if err := n.UnmapLUN(ctx, IQN, 0); err != nil {
		t.Fatal(err)
	}
	deleted := make(chan error)
	go func() { deleted <- n.DeleteVolume(ctx, "v", api.DeleteVolume{}) }()
	time.Sleep(300 * time.Millisecond) // it waits for the bucket
	l.Buffers()[0][0] = 7
	acknowledged := l.Commit(ctx, false) == nil
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	if err := <-deleted; err != nil {
		t.Fatal(err)
	}
	if _, err := n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	if got := ReadBlocks(t, n.VolumeByID(v.ID).Medium(), 9, 1); acknowledged && got[0] != 7 {
		t.Error("an acknowledged write is gone")
	}
}

// A data directory that was set back does not know all that the bucket has: the volume goes on there, on the same node.
func TestSetBackVolumeIsRestored(t *testing.T) {
	// Not parallel: until its exec, a child holds the ports of nodes that other tests restart.
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 64<<10))
	StopNode(t, n)
	run := func(args ...string) {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	run("cp", "-a", cfg.DataDir, cfg.DataDir+".old")
	n = StartNode(t, cfg)
	want := bytes.Repeat([]byte{7}, 64<<10)
	WriteBlocks(t, n.VolumeByID(v.ID).Medium(), 0, want)
	if err := n.Drain(ctx); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	run("rm", "-rf", cfg.DataDir)
	run("mv", cfg.DataDir+".old", cfg.DataDir)
	n = StartNode(t, cfg)
	lost := ends(t, n.VolumeByID(v.ID), cache.StateFailed, cache.StateFenced) == cache.StateFailed
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{Lost: lost}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	if got := ReadBlocks(t, n.VolumeByID(v.ID).Medium(), 0, 16); !bytes.Equal(got, want) {
		t.Error("the bucket's writes are gone")
	}
}

// A node that another one took a volume over from does not delete the other's objects, whether it has noticed or not.
func TestPurgeByAnOldOwner(t *testing.T) {
	t.Parallel()
	for _, notices := range []bool{false, true} {
		first, second := NodeConfig(t), NodeConfig(t)
		second.Bucket = first.Bucket
		n, other := StartNode(t, first), StartNode(t, second)
		ctx := t.Context()
		v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
		WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
		if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
			t.Fatal(err)
		}
		if _, err := other.RestoreVolume(ctx, api.RestoreVolume{From: first.Bucket.URL, Volume: "v"}); err != nil {
			t.Fatal(err)
		}
		if notices {
			WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
			ends(t, v, cache.StateFenced)
		}
		if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}); err == nil || !strings.Contains(err.Error(), "newer owner") {
			t.Errorf("purged by who does not own it: %v", err)
		}
		bucket, err := other.Parts.Buckets.Open(ctx, first.Bucket.URL)
		if err != nil {
			t.Fatal(err)
		}
		if newest, err := volumelog.Newest(ctx, bucket, v.ID); err != nil || newest == nil {
			t.Errorf("the new owner's objects are gone: %v", err)
		}
	}
}

// The node was killed while a deletion waited for a bucket that will never be back.
func TestLostAfterARestart(t *testing.T) {
	t.Parallel()
	cfg := NodeConfig(t)
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	n := StartNode(t, cfg)
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	if _, err := n.WaitVolume(t.Context(), "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	if _, err := n.Parts.Catalog.Update(func(s *catalog.State) error { // beginDelete, and then the process dies
		s.VolumeByID(v.ID).Deleting = &catalog.Deletion{}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	time.Sleep(time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}); err != nil {
		t.Errorf("delete --lost: %v", err)
	}
}

// A purge was under way when the process was killed: the first object of the log is gone, the others are there.
func TestPurgeGoesOn(t *testing.T) {
	t.Parallel()
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	for range 3 {
		WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
		if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
			t.Fatal(err)
		}
	}
	bucket, err := n.Parts.Buckets.Open(ctx, cfg.Bucket.URL)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Parts.Catalog.Update(func(s *catalog.State) error {
		s.VolumeByID(v.ID).Deleting = &catalog.Deletion{Purge: true}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := n.Parts.Engine.Forget(ctx, v.ID, bucket, false); err != nil {
		t.Fatal(err)
	}
	list := func() []objectstore.Info {
		l, err := bucket.List(ctx, "volumes/"+v.ID.String()+"/", "", 1000)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	before := list()
	for _, o := range before {
		t.Log(o.Key)
	}
	if err := bucket.Delete(ctx, before[0].Key); err != nil { // as volumelog.Purge does first, by itself
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	AwaitDeletions(t, n)
	state := n.Parts.Catalog.State()
	if e := state.VolumeByID(v.ID); e != nil {
		t.Errorf("the volume is still there: deleting %v, %s: %s", e.Deleting, n.VolumeByID(v.ID).Status().State, n.VolumeByID(v.ID).Status().Reason)
		t.Errorf("purged again: %v", n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	}
	if bucket, err = n.Parts.Buckets.Open(ctx, cfg.Bucket.URL); err != nil {
		t.Fatal(err)
	}
	if l := list(); len(l) == 0 || !strings.HasSuffix(l[len(l)-1].Key, "/tombstone") ||
		slices.ContainsFunc(l, func(o objectstore.Info) bool { return o.Size > volumelog.HeaderBlock }) {
		t.Errorf("want only fences and tombstones, got %v", l)
	}
}

// As TestSetBackVolumeIsRestored, but the volume is to go with all that it has. No other node ever had it.
func TestSetBackVolumeIsPurged(t *testing.T) {
	// Not parallel: see TestSetBackVolumeIsRestored.
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 64<<10))
	StopNode(t, n)
	run := func(args ...string) {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	run("cp", "-a", cfg.DataDir, cfg.DataDir+".old")
	for range 2 {
		n = StartNode(t, cfg)
		WriteBlocks(t, n.VolumeByID(v.ID).Medium(), 0, make([]byte, 64<<10))
		if err := n.Drain(ctx); err != nil {
			t.Fatal(err)
		}
		StopNode(t, n)
	}
	run("rm", "-rf", cfg.DataDir)
	run("mv", cfg.DataDir+".old", cfg.DataDir)
	n = StartNode(t, cfg)
	t.Log(ends(t, n.VolumeByID(v.ID), cache.StateFailed, cache.StateFenced))
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}); err != nil {
		t.Error(err)
	}
}

// A fenced volume: a deletion without purge is interrupted in Forget; then --purge.
func TestPurgeAfterAnInterruptedDeletion(t *testing.T) {
	t.Parallel()
	first, second := NodeConfig(t), NodeConfig(t)
	second.Bucket = first.Bucket
	n, other := StartNode(t, first), StartNode(t, second)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	if _, err := other.RestoreVolume(ctx, api.RestoreVolume{From: first.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	ends(t, v, cache.StateFenced)
	gone, cancel := context.WithCancel(ctx)
	cancel()
	t.Log("without purge, client gone:", n.DeleteVolume(gone, "v", api.DeleteVolume{}))
	t.Log("--purge:", n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	bucket, err := other.Parts.Buckets.Open(ctx, first.Bucket.URL)
	if err != nil {
		t.Fatal(err)
	}
	if newest, err := volumelog.Newest(ctx, bucket, v.ID); err != nil || newest == nil {
		t.Errorf("the new owner's objects are gone: %v", err)
	}
}

// The old owner starts again while the bucket is away: its epoch is as high as the new owner's.
func TestPurgeAfterAStart(t *testing.T) {
	t.Parallel()
	first, second := NodeConfig(t), NodeConfig(t)
	second.Bucket = first.Bucket
	dir := strings.TrimPrefix(first.Bucket.URL, "file://")
	n, other := StartNode(t, first), StartNode(t, second)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	if _, err := other.RestoreVolume(ctx, api.RestoreVolume{From: first.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, first)
	time.Sleep(time.Second)
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	s := n.VolumeByID(v.ID).Status()
	t.Log(s.State, s.Epoch)
	t.Log("--purge:", n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	bucket, err := other.Parts.Buckets.Open(ctx, first.Bucket.URL)
	if err != nil {
		t.Fatal(err)
	}
	newest, err := volumelog.Newest(ctx, bucket, v.ID)
	if err != nil || newest == nil {
		t.Errorf("the new owner's objects are gone: %v", err)
	} else {
		t.Log("newest epoch", newest.Epoch)
	}
}

// A purge has forgotten the volume and met a bucket that is away. The node is restarted before that is back.
func TestPurgeIsNotTakenBack(t *testing.T) {
	t.Parallel()
	cfg := NodeConfig(t)
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	n := StartNode(t, cfg)
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	WriteBlocks(t, v.Medium(), 0, make([]byte, 4096))
	if _, err := n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Parts.Catalog.Update(func(s *catalog.State) error {
		s.VolumeByID(v.ID).Deleting = &catalog.Deletion{Purge: true}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := n.Parts.Engine.Forget(ctx, v.ID, nil, false); err != nil { // and then Purge fails
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	Until(t, "the purge fails for now", func() bool {
		d, _ := n.Volume(ctx, "v")
		return d.State != "deleting" || strings.Contains(d.Reason, "not deleted yet")
	})
	state := n.Parts.Catalog.State()
	if e := state.VolumeByID(v.ID); e == nil || e.Deleting == nil {
		t.Errorf("the mark is gone: listed %v", e != nil)
	}
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	AwaitDeletions(t, n)
	state = n.Parts.Catalog.State()
	if e := state.VolumeByID(v.ID); e != nil {
		t.Errorf("a volume whose purge had begun is back: %s %s", n.VolumeByID(v.ID).Status().State, n.VolumeByID(v.ID).Status().Reason)
	}
}
