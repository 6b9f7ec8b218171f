package gateway

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func addMirror(t *testing.T, n *Node) (url string) {
	t.Helper()
	m, err := n.AddMirror(t.Context(), api.AddMirror{Name: "second", URL: "file://" + t.TempDir()})
	noError(t, err)
	return m.URL
}

func waitMirror(t *testing.T, n *Node) api.Mirror {
	t.Helper()
	m, err := n.WaitMirror(t.Context(), "second", api.WaitMirror{TimeoutSeconds: 60})
	noError(t, err)
	return m
}

// served returns the volume at the node that serves it.
func served(t *testing.T, name string, nodes ...*Node) (n *Node, v *volume.Volume) {
	t.Helper()
	until(t, "a node serves "+name, func() bool {
		return slices.ContainsFunc(nodes, func(node *Node) bool {
			state := node.catalog.State()
			if entry := state.Volume(name); entry != nil {
				n, v = node, node.volume(entry.ID)
			}
			return n == node && v != nil && v.Engine() != nil && v.Engine().Serving() == nil
		})
	})
	return n, v
}

// Each letter fills its own 64 KiB of a volume.
func letterAt(letter byte) scsi.Extent { return scsi.Extent{LBA: uint64(letter-'a') * 16, Blocks: 16} }

func writeLetter(t *testing.T, v *volume.Volume, letter byte) {
	t.Helper()
	writeBlocks(t, v.Medium(), letterAt(letter).LBA, bytes.Repeat([]byte{letter}, 64<<10))
}

func wantLetters(t *testing.T, v *volume.Volume, letters string) {
	t.Helper()
	for _, letter := range []byte(letters) {
		if got := readBlocks(t, v.Medium(), letterAt(letter).LBA, 16); !bytes.Equal(got, bytes.Repeat([]byte{letter}, 64<<10)) {
			t.Errorf("volume %s holds %.8q instead of %c", v.Name(), got, letter)
		}
	}
}

func uploaded(t *testing.T, n *Node, name string) {
	t.Helper()
	noError(t, errorOf(n.WaitVolume(t.Context(), name, api.WaitVolume{Level: "object"})))
}

// loseBucket takes a directory bucket away in one step.
func loseBucket(t *testing.T, url string) {
	t.Helper()
	dir := strings.TrimPrefix(url, "file://")
	noError(t, os.Rename(dir, dir+".lost"))
	until(t, "the bucket is deleted", func() bool { return os.RemoveAll(dir+".lost") == nil })
}

func restoreElsewhere(t *testing.T, url, name string) *volume.Volume {
	t.Helper()
	other := startNode(t, withMasterKey(t, testConfig(t)))
	noError(t, errorOf(other.RestoreVolume(t.Context(), api.RestoreVolume{From: url, Volume: name, Force: true})))
	_, v := served(t, name, other)
	return v
}

var lettered = api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096}

func TestSwitchToMirrorKeepsTheBacklog(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, withMasterKey(t, testConfig(t)))
	r := lettered
	r.Encrypt = true
	v := createVolume(t, n, r)
	writeLetter(t, v, 'a')
	noError(t, errorOf(n.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})))
	url := addMirror(t, n)
	if m := waitMirror(t, n); m.State != api.MirrorCurrent || m.Volumes != 2 {
		t.Errorf("mirror %+v", m)
	}
	if got, _ := n.Volume(ctx, "v"); len(got.Mirrors) != 1 || got.Mirrors[0].Watermark.LSN < 1 {
		t.Errorf("mirrors of the volume: %+v", got.Mirrors)
	}

	quotas.Store(url, int64(0)) // b is in the first bucket and in memory
	writeLetter(t, v, 'b')
	uploaded(t, n, "v")
	_, err := n.WaitMirror(ctx, "second", api.WaitMirror{TimeoutSeconds: 0.1})
	wantCode(t, err, api.CodeTimeout, "did not catch up")
	loseBucket(t, n.buckets.Main)
	writeLetter(t, v, 'c')
	quotas.Delete(url)
	done, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
	if err != nil || len(done.Volumes) != 2 || done.BacklogBytes == 0 || done.MissingBytes != 0 {
		t.Fatalf("switch: %+v, %v", done, err)
	}
	noError(t, errorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	wantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "bucket.url")

	stopNode(t, n)
	n = startNode(t, n.cfg)
	if created, err := n.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: 1 << 20}); err != nil || created.Bucket != url {
		t.Errorf("a new volume is in %s: %v", created.Bucket, err)
	}
	noError(t, n.Drain(ctx))
	if h, _ := n.Health(ctx); len(h.Problems) != 1 || h.Problems[0].ID != "weak_policy:switched:second" {
		t.Errorf("problems: %+v", h.Problems)
	}
	wantLetters(t, restoreElsewhere(t, url, "v"), "abc")
	wantLetters(t, restoreElsewhere(t, url, "c"), "a")
}

func TestSwitchAfterARestartOnAnEmptiedBucket(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, withMasterKey(t, testConfig(t)))
	r := lettered
	r.Encrypt = true
	writeLetter(t, createVolume(t, n, r), 'a')
	url := addMirror(t, n)
	waitMirror(t, n)
	stopNode(t, n)
	first, err := objectstore.Open(ctx, n.buckets.Main, objectstore.Options{})
	noError(t, err)
	stored, err := first.List(ctx, "volumes/", "", 1000)
	noError(t, err)
	for _, o := range stored {
		noError(t, first.Delete(ctx, o.Key))
	}

	n = startNode(t, n.cfg)
	_, v := served(t, "v", n)
	until(t, "the damage is reported", func() bool {
		p := problemOf(t, n, api.ProblemBucketDamaged)
		return p != nil && strings.Contains(p.Next, "isergate mirror switch")
	})
	if err := v.Engine().RewrapKey(ctx); !errors.Is(err, cache.ErrKeyMissing) {
		t.Errorf("a rotation without the data key: %v", err)
	}
	noError(t, errorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	writeLetter(t, v, 'b')
	until(t, "uploads resume", func() bool { return v.Engine().Status().BucketDamage == "" })
	uploaded(t, n, "v")
	wantLetters(t, restoreElsewhere(t, url, "v"), "ab")
}

// The mirror has a, lacks b, which was uploaded in a later epoch, and c is dirty.
func TestSwitchToAMirrorThatIsBehind(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, withMasterKey(t, testConfig(t)))
	r := lettered
	r.Encrypt = true
	writeLetter(t, createVolume(t, n, r), 'a')
	noError(t, errorOf(n.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(86400.0)})))
	url := addMirror(t, n)
	waitMirror(t, n)
	quotas.Store(url, int64(0))
	stopNode(t, n)
	n = startNode(t, n.cfg)
	_, v := served(t, "v", n)
	writeLetter(t, v, 'b')
	noError(t, errorOf(n.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "late"})))
	noError(t, n.Drain(ctx))
	loseBucket(t, n.buckets.Main)
	writeLetter(t, v, 'c')
	stopNode(t, n)
	noError(t, os.Remove(filepath.Join(n.cfg.DataDir, "readcache")))
	quotas.Delete(url)
	n = startNode(t, n.cfg)

	_, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
	wantCode(t, err, api.CodeConflict, "--allow-loss")
	done, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
	if text := strings.Join(done.Warnings, "\n"); err != nil || done.MissingBytes != 64<<10 || !strings.Contains(text, "cannot be read") || !strings.Contains(text, "snapshot late") {
		t.Fatalf("switch: %+v, %v", done, err)
	} else if !strings.Contains(text, "until the lost blocks are overwritten") {
		t.Errorf("warnings: %s", text)
	}
	if got, _ := n.Volume(ctx, "v"); got.Snapshots.Damaged != 1 {
		t.Errorf("snapshots: %+v", got.Snapshots)
	}
	_, v = served(t, "v", n)
	if _, err := v.Engine().FindPast(ctx, time.Now()); !errors.Is(err, volumelog.ErrNoHistory) {
		t.Errorf("a state with lost blocks: %v", err)
	}
	stopNode(t, n)
	n = startNode(t, n.cfg)
	_, v = served(t, "v", n)
	wantLetters(t, v, "ac")
	if _, err := v.Medium().Read(ctx, letterAt('b')); err == nil {
		t.Error("lost blocks can be read")
	}
	_, err = n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})
	wantCode(t, err, api.CodeConflict, "bucket damaged")
	writeLetter(t, v, 'b')
	noError(t, n.DeleteSnapshot(ctx, "v", "late"))
	uploaded(t, n, "v")
	wantLetters(t, restoreElsewhere(t, url, "v"), "abc")
}

func TestMirrorOfACluster(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := startCluster(t, 3)
		createVolume(t, nodes[0], lettered)
		owner, v := served(t, "v", nodes...)
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == owner })
		noError(t, errorOf(owner.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(86400.0)})))
		url := addMirror(t, others[0])
		writeLetter(t, v, 'a')
		waitMirror(t, others[0])

		quotas.Store(url, int64(0))
		writeLetter(t, v, 'b')
		uploaded(t, owner, "v")
		until(t, "the replicas are in sync", func() bool {
			got, _ := owner.Volume(ctx, "v")
			return len(got.Replicas) == 3 && !slices.ContainsFunc(got.Replicas, func(r api.Replica) bool { return !r.InSync })
		})
		stopNode(t, owner)
		owner, v = served(t, "v", others...)
		quotas.Delete(url)
		waitMirror(t, others[1])

		quotas.Store(url, int64(0)) // c stays only in the read cache
		noError(t, errorOf(owner.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(60.0)})))
		writeLetter(t, v, 'c')
		uploaded(t, owner, "v")
		wantLetters(t, v, "abc")
		loseBucket(t, owner.buckets.Main)
		noError(t, errorOf(owner.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(61.0)}))) // empties its queue
		quotas.Delete(url)
		writeLetter(t, v, 'd')
		done, err := others[0].SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
		if err != nil || done.MissingBytes != 64<<10 || !strings.Contains(strings.Join(done.Warnings, "\n"), "all of it was rewritten") {
			t.Fatalf("switch: %+v, %v", done, err)
		}
		owner, v = served(t, "v", others...)
		uploaded(t, owner, "v")
		if _, err := v.Engine().FindPast(ctx, time.Now()); err != nil {
			t.Errorf("the history does not continue after the switch: %v", err)
		}
		wantLetters(t, restoreElsewhere(t, url, "v"), "abcd")
	})
}

func TestDivergedMirrorIsAProblem(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	v := createVolume(t, n, lettered)
	url := addMirror(t, n)
	writeLetter(t, v, 'a')
	waitMirror(t, n)
	restoreElsewhere(t, url, "v")
	writeLetter(t, v, 'b')
	_, err := n.WaitMirror(ctx, "second", api.WaitMirror{})
	wantCode(t, err, api.CodeConflict, "diverged: volume v")
	if p := problemOf(t, n, api.ProblemMirrorDiverged); p == nil {
		t.Error("no problem is open")
	}
	_, err = n.SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
	wantCode(t, err, api.CodeConflict, "taken the volume over")
	noError(t, n.RemoveMirror(ctx, "second"))
	if p := problemOf(t, n, api.ProblemMirrorDiverged); p != nil {
		t.Errorf("after the removal: %+v", p)
	}
}

func TestMirrorRefusals(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	url, free, alias := addMirror(t, n), "file://"+t.TempDir(), filepath.Join(t.TempDir(), "alias")
	noError(t, os.Symlink(strings.TrimPrefix(n.buckets.Main, "file://"), alias))
	for text, r := range map[string]api.AddMirror{
		"mirror name":     {Name: "a b", URL: free},
		"already exists":  {Name: "second", URL: free},
		"already mirror":  {Name: "m", URL: url},
		"overlaps":        {Name: "m", URL: n.buckets.Main + "/inside"},
		"another address": {Name: "m", URL: alias},
		"would be lost":   {Name: "m", URL: "mem:"},
		"data directory":  {Name: "m", URL: filepath.Join(n.cfg.DataDir, "mirror")},
		"no volume uses":  {Name: "m", URL: free, Source: url},
		"invalid delay":   {Name: "m", URL: free, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(-1.0)}},
		"a secret key":    {Name: "m", URL: free, ChangeMirror: api.ChangeMirror{Credentials: &api.MirrorCredentials{AccessKeyID: "a"}}},
	} {
		if _, err := n.AddMirror(ctx, r); err == nil || api.CodeOf(err) == api.CodeInternal || !strings.Contains(err.Error(), text) {
			t.Errorf("%+v: %v, want %q", r, err, text)
		}
	}
	if all, err := n.Mirrors(ctx); err != nil || len(all) != 1 {
		t.Errorf("mirrors: %+v, %v", all, err)
	}
	wantCode(t, n.RemoveMirror(ctx, "m"), api.CodeNotFound, "no mirror")
}

func TestMirrorHasItsOwnCredentials(t *testing.T) {
	t.Parallel()
	ctx, store := t.Context(), s3test.New(t, s3test.Versitygw)
	noError(t, store.CreateBucket(ctx, "second"))
	var seen syncBuffer
	n, err := tryNode(t, testConfig(t), &seen)
	noError(t, err)
	v, keys := createVolume(t, n, lettered), store.Credentials()
	admin := newAccessToken(t, n, api.RoleAdmin)
	add := func(secret string) int {
		w := callRemote(n, admin, "POST", "/v1/mirrors", api.AddMirror{Name: "second", URL: store.URL("second", "p"), ChangeMirror: api.ChangeMirror{
			Credentials: &api.MirrorCredentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: secret},
		}})
		_, _ = seen.Write(w.Body.Bytes())
		return w.Code
	}
	if wrong, right := add(keys.SecretAccessKey+"x"), add(keys.SecretAccessKey); wrong < 400 || right != 200 {
		t.Fatalf("status %d with a wrong key, and %d with the right one:\n%s", wrong, right, seen.String())
	}
	writeLetter(t, v, 'a')
	noError(t, errorOf(n.WaitMirror(ctx, "second", api.WaitMirror{Verify: true})))
	for _, r := range api.Routes() {
		if r.Method == "GET" && r.ID != "streamOverview" && r.ID != "getSupportBundle" {
			_, _ = seen.Write(callRemote(n, admin, r.Method, r.Path, nil).Body.Bytes())
		}
	}
	export, err := n.ExportConfig(ctx, api.ExportConfig{})
	noError(t, errors.Join(err, json.NewEncoder(&seen).Encode(export)))
	loseBucket(t, n.buckets.Main)
	noError(t, errorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	writeLetter(t, v, 'b')
	uploaded(t, n, "v")
	for _, secret := range []string{keys.AccessKeyID, keys.SecretAccessKey, base64.StdEncoding.EncodeToString([]byte(keys.SecretAccessKey))} {
		if strings.Contains(seen.String(), secret) {
			t.Errorf("%q was revealed", secret)
		}
	}
}

func TestMirrorStaysUntilTheNodeHasItsCredentials(t *testing.T) {
	ctx, store := t.Context(), s3test.New(t, s3test.Versitygw)
	noError(t, store.CreateBucket(ctx, "second"))
	keys, cfg := store.Credentials(), testConfig(t)
	t.Setenv("AWS_ACCESS_KEY_ID", keys.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "that of the first bucket")
	n := startNode(t, cfg)
	createVolume(t, n, lettered)
	m, err := n.AddMirror(ctx, api.AddMirror{Name: "second", URL: store.URL("second", "p"), ChangeMirror: api.ChangeMirror{
		Credentials: &api.MirrorCredentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey},
	}})
	noError(t, err)
	waitMirror(t, n)
	noError(t, errorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	stopNode(t, n)
	cfg.Bucket.URL = m.URL
	n = startNode(t, cfg)
	wantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "does not work without its credentials")
	t.Setenv("AWS_SECRET_ACCESS_KEY", keys.SecretAccessKey)
	noError(t, n.RemoveMirror(ctx, "second"))
}

func TestSwitchedMirrorStaysUntilEveryNodeIsReconfigured(t *testing.T) {
	testtier.SlowUnderRace(t)
	inSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := startCluster(t, 3)
		url := addMirror(t, nodes[0])
		noError(t, errorOf(nodes[0].SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
		for i, n := range nodes {
			cfg := n.cfg
			cfg.Bucket.URL = url
			stopNode(t, n)
			nodes[i] = startNode(t, cfg)
			until(t, "the node is ready", func() bool { return nodes[i].member.Ready() == nil })
			if i == 0 {
				wantCode(t, nodes[0].RemoveMirror(ctx, "second"), api.CodeConflict, "has another bucket.url")
			}
		}
		until(t, "the mirror is removed", func() bool { return nodes[0].RemoveMirror(ctx, "second") == nil })
	})
}

func TestMirrorFollowsARepoint(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	v, url := createVolume(t, n, lettered), addMirror(t, n)
	writeLetter(t, v, 'a')
	waitMirror(t, n)
	moved := BucketCopy{From: n.buckets.Main, To: "file://" + t.TempDir()}
	noError(t, errorOf(moved.Run(ctx)))
	noError(t, errorOf(n.RepointBucket(ctx, api.RepointBucket{From: moved.From, To: moved.To})))
	writeLetter(t, v, 'b')
	if m := waitMirror(t, n); m.Source != moved.To || m.Volumes != 1 {
		t.Errorf("mirror %+v", m)
	}
	wantLetters(t, restoreElsewhere(t, url, "v"), "ab")
}

func TestPurgedVolumeIsRestoredFromTheMirror(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), startNode(t, testConfig(t))
	writeLetter(t, createVolume(t, n, lettered), 'a')
	url := addMirror(t, n)
	waitMirror(t, n)
	noError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	awaitDeletions(t, n)
	noError(t, errorOf(n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})))
	_, v := served(t, "v", n)
	wantLetters(t, v, "a")

	if all, err := n.Mirrors(ctx); err != nil || all[0].State != api.MirrorUnmirrored || all[0].Volumes != 1 {
		t.Errorf("mirrors: %+v, %v", all, err)
	}
	wantCode(t, errorOf(n.WaitMirror(ctx, "second", api.WaitMirror{})), api.CodeConflict, "no other copy")
	if problemOf(t, n, api.ProblemMirrorBehind) == nil {
		t.Error("no problem is open")
	}
	noError(t, errorOf(n.AddMirror(ctx, api.AddMirror{Name: "third", URL: "file://" + t.TempDir(), Source: url})))
	if p := problemOf(t, n, api.ProblemMirrorBehind); p != nil {
		t.Errorf("with a mirror of that bucket: %+v", p)
	}
	waitMirror(t, n)
}
