package sites

import (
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
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/s3test"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func uploaded(t *testing.T, n *Node, name string) {
	t.Helper()
	NoError(t, ErrorOf(n.WaitVolume(t.Context(), name, api.WaitVolume{Level: "object"})))
}

func restoreElsewhere(t *testing.T, url, name string) *volume.Volume {
	t.Helper()
	other := StartNode(t, WithMasterKey(t, NodeConfig(t)))
	NoError(t, ErrorOf(other.RestoreVolume(t.Context(), api.RestoreVolume{From: url, Volume: name, Force: true})))
	_, v := Served(t, name, other)
	return v
}

func TestSwitchToMirrorKeepsTheBacklog(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, WithMasterKey(t, NodeConfig(t)))
	r := Lettered
	r.Encrypt = true
	v := CreateVolume(t, n, r)
	WriteLetter(t, v, 'a')
	NoError(t, ErrorOf(n.CloneVolume(ctx, "v", api.CloneVolume{Name: "c"})))
	url := AddMirror(t, n)
	if m := WaitMirror(t, n); m.State != api.MirrorCurrent || m.Volumes != 2 {
		t.Errorf("mirror %+v", m)
	}
	if got, _ := n.Volume(ctx, "v"); len(got.Mirrors) != 1 || got.Mirrors[0].Watermark.LSN < 1 {
		t.Errorf("mirrors of the volume: %+v", got.Mirrors)
	}

	Quotas.Store(url, int64(0)) // b is in the first bucket and in memory
	WriteLetter(t, v, 'b')
	uploaded(t, n, "v")
	_, err := n.WaitMirror(ctx, "second", api.WaitMirror{TimeoutSeconds: 0.1})
	WantCode(t, err, api.CodeTimeout, "did not catch up")
	LoseBucket(t, n.Parts.Buckets.Main)
	WriteLetter(t, v, 'c')
	Quotas.Delete(url)
	done, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
	if err != nil || len(done.Volumes) != 2 || done.BacklogBytes == 0 || done.MissingBytes != 0 {
		t.Fatalf("switch: %+v, %v", done, err)
	}
	NoError(t, ErrorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	WantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "bucket.url")

	StopNode(t, n)
	n = StartNode(t, *n.Parts.Cfg)
	if created, err := n.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: 1 << 20}); err != nil || created.Bucket != url {
		t.Errorf("a new volume is in %s: %v", created.Bucket, err)
	}
	NoError(t, n.Drain(ctx))
	if h, _ := n.Health(ctx); len(h.Problems) != 1 || h.Problems[0].ID != "weak_policy:switched:second" {
		t.Errorf("problems: %+v", h.Problems)
	}
	WantLetters(t, restoreElsewhere(t, url, "v"), "abc")
	WantLetters(t, restoreElsewhere(t, url, "c"), "a")
}

func TestSwitchAfterARestartOnAnEmptiedBucket(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, WithMasterKey(t, NodeConfig(t)))
	r := Lettered
	r.Encrypt = true
	WriteLetter(t, CreateVolume(t, n, r), 'a')
	url := AddMirror(t, n)
	WaitMirror(t, n)
	StopNode(t, n)
	first, err := objectstore.Open(ctx, n.Parts.Buckets.Main, objectstore.Options{})
	NoError(t, err)
	stored, err := first.List(ctx, "volumes/", "", 1000)
	NoError(t, err)
	for _, o := range stored {
		NoError(t, first.Delete(ctx, o.Key))
	}

	n = StartNode(t, *n.Parts.Cfg)
	_, v := Served(t, "v", n)
	Until(t, "the damage is reported", func() bool {
		p := ProblemOf(t, n, api.ProblemBucketDamaged)
		return p != nil && strings.Contains(p.Next, "isergate mirror switch")
	})
	if err := v.Engine().RewrapKey(ctx); !errors.Is(err, cache.ErrKeyMissing) {
		t.Errorf("a rotation without the data key: %v", err)
	}
	NoError(t, ErrorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	WriteLetter(t, v, 'b')
	Until(t, "uploads resume", func() bool { return v.Engine().Status().BucketDamage == "" })
	uploaded(t, n, "v")
	WantLetters(t, restoreElsewhere(t, url, "v"), "ab")
}

// The mirror has a, lacks b, which was uploaded in a later epoch, and c is dirty.
func TestSwitchToAMirrorThatIsBehind(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, WithMasterKey(t, NodeConfig(t)))
	r := Lettered
	r.Encrypt = true
	WriteLetter(t, CreateVolume(t, n, r), 'a')
	NoError(t, ErrorOf(n.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(86400.0)})))
	url := AddMirror(t, n)
	WaitMirror(t, n)
	Quotas.Store(url, int64(0))
	StopNode(t, n)
	n = StartNode(t, *n.Parts.Cfg)
	_, v := Served(t, "v", n)
	WriteLetter(t, v, 'b')
	NoError(t, ErrorOf(n.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "late"})))
	NoError(t, n.Drain(ctx))
	LoseBucket(t, n.Parts.Buckets.Main)
	WriteLetter(t, v, 'c')
	StopNode(t, n)
	NoError(t, os.Remove(filepath.Join(n.Parts.Cfg.DataDir, "readcache")))
	Quotas.Delete(url)
	n = StartNode(t, *n.Parts.Cfg)

	_, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})
	WantCode(t, err, api.CodeConflict, "--allow-loss")
	done, err := n.SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
	if text := strings.Join(done.Warnings, "\n"); err != nil || done.MissingBytes != 64<<10 || !strings.Contains(text, "cannot be read") || !strings.Contains(text, "snapshot late") {
		t.Fatalf("switch: %+v, %v", done, err)
	} else if !strings.Contains(text, "until the lost blocks are overwritten") {
		t.Errorf("warnings: %s", text)
	}
	if got, _ := n.Volume(ctx, "v"); got.Snapshots.Damaged != 1 {
		t.Errorf("snapshots: %+v", got.Snapshots)
	}
	_, v = Served(t, "v", n)
	if _, err := v.Engine().FindPast(ctx, time.Now()); !errors.Is(err, volumelog.ErrNoHistory) {
		t.Errorf("a state with lost blocks: %v", err)
	}
	StopNode(t, n)
	n = StartNode(t, *n.Parts.Cfg)
	_, v = Served(t, "v", n)
	WantLetters(t, v, "ac")
	if _, err := v.Medium().Read(ctx, LetterAt('b')); err == nil {
		t.Error("lost blocks can be read")
	}
	_, err = n.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})
	WantCode(t, err, api.CodeConflict, "bucket damaged")
	WriteLetter(t, v, 'b')
	NoError(t, n.DeleteSnapshot(ctx, "v", "late"))
	uploaded(t, n, "v")
	WantLetters(t, restoreElsewhere(t, url, "v"), "abc")
}

func TestMirrorOfACluster(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		CreateVolume(t, nodes[0], Lettered)
		owner, v := Served(t, "v", nodes...)
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == owner })
		NoError(t, ErrorOf(owner.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(86400.0)})))
		url := AddMirror(t, others[0])
		WriteLetter(t, v, 'a')
		WaitMirror(t, others[0])

		Quotas.Store(url, int64(0))
		WriteLetter(t, v, 'b')
		uploaded(t, owner, "v")
		Until(t, "the replicas are in sync", func() bool {
			got, _ := owner.Volume(ctx, "v")
			return len(got.Replicas) == 3 && !slices.ContainsFunc(got.Replicas, func(r api.Replica) bool { return !r.InSync })
		})
		StopNode(t, owner)
		owner, v = Served(t, "v", others...)
		Quotas.Delete(url)
		WaitMirror(t, others[1])

		Quotas.Store(url, int64(0)) // c stays only in the read cache
		NoError(t, ErrorOf(owner.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(60.0)})))
		WriteLetter(t, v, 'c')
		uploaded(t, owner, "v")
		WantLetters(t, v, "abc")
		LoseBucket(t, owner.Parts.Buckets.Main)
		NoError(t, ErrorOf(owner.ChangeMirror(ctx, "second", api.ChangeMirror{DeleteAfterSeconds: new(61.0)}))) // empties its queue
		Quotas.Delete(url)
		WriteLetter(t, v, 'd')
		done, err := others[0].SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
		if err != nil || done.MissingBytes != 64<<10 || !strings.Contains(strings.Join(done.Warnings, "\n"), "all of it was rewritten") {
			t.Fatalf("switch: %+v, %v", done, err)
		}
		owner, v = Served(t, "v", others...)
		uploaded(t, owner, "v")
		if _, err := v.Engine().FindPast(ctx, time.Now()); err != nil {
			t.Errorf("the history does not continue after the switch: %v", err)
		}
		WantLetters(t, restoreElsewhere(t, url, "v"), "abcd")
	})
}

func TestDivergedMirrorIsAProblem(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	v := CreateVolume(t, n, Lettered)
	url := AddMirror(t, n)
	WriteLetter(t, v, 'a')
	WaitMirror(t, n)
	restoreElsewhere(t, url, "v")
	WriteLetter(t, v, 'b')
	_, err := n.WaitMirror(ctx, "second", api.WaitMirror{})
	WantCode(t, err, api.CodeConflict, "diverged: volume v")
	if p := ProblemOf(t, n, api.ProblemMirrorDiverged); p == nil {
		t.Error("no problem is open")
	}
	_, err = n.SwitchToMirror(ctx, "second", api.SwitchToMirror{AllowLoss: true})
	WantCode(t, err, api.CodeConflict, "taken the volume over")
	NoError(t, n.RemoveMirror(ctx, "second"))
	if p := ProblemOf(t, n, api.ProblemMirrorDiverged); p != nil {
		t.Errorf("after the removal: %+v", p)
	}
}

func TestMirrorRefusals(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	url, free, alias := AddMirror(t, n), "file://"+t.TempDir(), filepath.Join(t.TempDir(), "alias")
	NoError(t, os.Symlink(strings.TrimPrefix(n.Parts.Buckets.Main, "file://"), alias))
	for text, r := range map[string]api.AddMirror{
		"mirror name":     {Name: "a b", URL: free},
		"already exists":  {Name: "second", URL: free},
		"already mirror":  {Name: "m", URL: url},
		"overlaps":        {Name: "m", URL: n.Parts.Buckets.Main + "/inside"},
		"another address": {Name: "m", URL: alias},
		"would be lost":   {Name: "m", URL: "mem:"},
		"data directory":  {Name: "m", URL: filepath.Join(n.Parts.Cfg.DataDir, "mirror")},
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
	WantCode(t, n.RemoveMirror(ctx, "m"), api.CodeNotFound, "no mirror")
}

func TestMirrorHasItsOwnCredentials(t *testing.T) {
	t.Parallel()
	ctx, store := t.Context(), s3test.New(t, s3test.Versitygw)
	NoError(t, store.CreateBucket(ctx, "second"))
	var seen SyncBuffer
	n, err := TryNode(t, NodeConfig(t), &seen)
	NoError(t, err)
	v, keys := CreateVolume(t, n, Lettered), store.Credentials()
	admin := NewAccessToken(t, n, api.RoleAdmin)
	add := func(secret string) int {
		w := CallRemote(n, admin, "POST", "/v1/mirrors", api.AddMirror{Name: "second", URL: store.URL("second", "p"), ChangeMirror: api.ChangeMirror{
			Credentials: &api.MirrorCredentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: secret},
		}})
		_, _ = seen.Write(w.Body.Bytes())
		return w.Code
	}
	if wrong, right := add(keys.SecretAccessKey+"x"), add(keys.SecretAccessKey); wrong < 400 || right != 200 {
		t.Fatalf("status %d with a wrong key, and %d with the right one:\n%s", wrong, right, seen.String())
	}
	WriteLetter(t, v, 'a')
	NoError(t, ErrorOf(n.WaitMirror(ctx, "second", api.WaitMirror{Verify: true})))
	for _, r := range api.Routes() {
		if r.Method == "GET" && r.ID != "streamOverview" && r.ID != "getSupportBundle" {
			_, _ = seen.Write(CallRemote(n, admin, r.Method, r.Path, nil).Body.Bytes())
		}
	}
	export, err := n.ExportConfig(ctx, api.ExportConfig{})
	NoError(t, errors.Join(err, json.NewEncoder(&seen).Encode(export)))
	LoseBucket(t, n.Parts.Buckets.Main)
	NoError(t, ErrorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	WriteLetter(t, v, 'b')
	uploaded(t, n, "v")
	for _, secret := range []string{keys.AccessKeyID, keys.SecretAccessKey, base64.StdEncoding.EncodeToString([]byte(keys.SecretAccessKey))} {
		if strings.Contains(seen.String(), secret) {
			t.Errorf("%q was revealed", secret)
		}
	}
}

func TestMirrorStaysUntilTheNodeHasItsCredentials(t *testing.T) {
	ctx, store := t.Context(), s3test.New(t, s3test.Versitygw)
	NoError(t, store.CreateBucket(ctx, "second"))
	keys, cfg := store.Credentials(), NodeConfig(t)
	t.Setenv("AWS_ACCESS_KEY_ID", keys.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "that of the first bucket")
	n := StartNode(t, cfg)
	CreateVolume(t, n, Lettered)
	m, err := n.AddMirror(ctx, api.AddMirror{Name: "second", URL: store.URL("second", "p"), ChangeMirror: api.ChangeMirror{
		Credentials: &api.MirrorCredentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey},
	}})
	NoError(t, err)
	WaitMirror(t, n)
	NoError(t, ErrorOf(n.SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
	StopNode(t, n)
	cfg.Bucket.URL = m.URL
	n = StartNode(t, cfg)
	WantCode(t, n.RemoveMirror(ctx, "second"), api.CodeConflict, "does not work without its credentials")
	t.Setenv("AWS_SECRET_ACCESS_KEY", keys.SecretAccessKey)
	NoError(t, n.RemoveMirror(ctx, "second"))
}

func TestSwitchedMirrorStaysUntilEveryNodeIsReconfigured(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		nodes, _ := StartCluster(t, 3)
		url := AddMirror(t, nodes[0])
		NoError(t, ErrorOf(nodes[0].SwitchToMirror(ctx, "second", api.SwitchToMirror{})))
		for i, n := range nodes {
			cfg := *n.Parts.Cfg
			cfg.Bucket.URL = url
			StopNode(t, n)
			nodes[i] = StartNode(t, cfg)
			Until(t, "the node is ready", func() bool { return nodes[i].Parts.Member.Ready() == nil })
			if i == 0 {
				WantCode(t, nodes[0].RemoveMirror(ctx, "second"), api.CodeConflict, "has another bucket.url")
			}
		}
		Until(t, "the mirror is removed", func() bool { return nodes[0].RemoveMirror(ctx, "second") == nil })
	})
}

func TestMirrorFollowsARepoint(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	v, url := CreateVolume(t, n, Lettered), AddMirror(t, n)
	WriteLetter(t, v, 'a')
	WaitMirror(t, n)
	moved := gateway.BucketCopy{From: n.Parts.Buckets.Main, To: "file://" + t.TempDir()}
	NoError(t, ErrorOf(moved.Run(ctx)))
	NoError(t, ErrorOf(n.RepointBucket(ctx, api.RepointBucket{From: moved.From, To: moved.To})))
	WriteLetter(t, v, 'b')
	if m := WaitMirror(t, n); m.Source != moved.To || m.Volumes != 1 {
		t.Errorf("mirror %+v", m)
	}
	WantLetters(t, restoreElsewhere(t, url, "v"), "ab")
}

func TestPurgedVolumeIsRestoredFromTheMirror(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), StartNode(t, NodeConfig(t))
	WriteLetter(t, CreateVolume(t, n, Lettered), 'a')
	url := AddMirror(t, n)
	WaitMirror(t, n)
	NoError(t, n.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
	AwaitDeletions(t, n)
	NoError(t, ErrorOf(n.RestoreVolume(ctx, api.RestoreVolume{From: url, Volume: "v"})))
	_, v := Served(t, "v", n)
	WantLetters(t, v, "a")

	if all, err := n.Mirrors(ctx); err != nil || all[0].State != api.MirrorUnmirrored || all[0].Volumes != 1 {
		t.Errorf("mirrors: %+v, %v", all, err)
	}
	WantCode(t, ErrorOf(n.WaitMirror(ctx, "second", api.WaitMirror{})), api.CodeConflict, "no other copy")
	if ProblemOf(t, n, api.ProblemMirrorBehind) == nil {
		t.Error("no problem is open")
	}
	NoError(t, ErrorOf(n.AddMirror(ctx, api.AddMirror{Name: "third", URL: "file://" + t.TempDir(), Source: url})))
	if p := ProblemOf(t, n, api.ProblemMirrorBehind); p != nil {
		t.Errorf("with a mirror of that bucket: %+v", p)
	}
	WaitMirror(t, n)
}
