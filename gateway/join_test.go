package gateway_test

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestJoinWithAnotherBucket(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		ctx := t.Context()
		mirror, moved := "file://"+t.TempDir(), "file://"+t.TempDir()
		first, second := NodeConfig(t), NodeConfig(t)
		first.Bucket.URL, second.Bucket.URL = "file://"+first.DataDir+"/bucket", "file://"+t.TempDir()
		n := StartNode(t, first)
		CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		NoError(t, n.InitCluster(ctx))
		StopNode(t, n)
		n = StartNode(t, first)
		Until(t, "the cluster serves", func() bool { return n.Parts.Member.Ready() == nil })
		token, err := n.NewToken(ctx, api.NewToken{})
		NoError(t, err)

		other := StartNode(t, second)
		err = other.JoinCluster(ctx, api.JoinCluster{Token: token.Token})
		if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), first.Bucket.URL) || len(n.Parts.Member.Raft.Roster()) != 1 {
			t.Fatalf("the join with another bucket: %v", err)
		}
		StopNode(t, other)

		want := func(what string, admitted bool, b cluster.Bucket) {
			t.Helper()
			if err := n.CheckJoiningBucket(n.Parts.Member.Raft, b); (err == nil) != admitted {
				t.Errorf("%s: %v", what, err)
			}
		}
		byDefault := cluster.Bucket{URL: "file:///data/bucket", Local: true}
		want("default buckets on both nodes", true, byDefault)
		_, err = n.AddMirror(ctx, api.AddMirror{Name: "m", URL: mirror})
		NoError(t, err)
		_, err = n.WaitMirror(ctx, "m", api.WaitMirror{})
		NoError(t, err)
		want("a mirror", false, cluster.Bucket{URL: mirror})
		_, err = n.SwitchToMirror(ctx, "m", api.SwitchToMirror{})
		NoError(t, err)
		want("a mirror after the switch", true, cluster.Bucket{URL: mirror})
		want("the bucket that it has replaced", true, cluster.Bucket{URL: first.Bucket.URL})
		want("a forgotten bucket.url", false, byDefault)

		_, err = (&gateway.BucketCopy{From: mirror, To: moved}).Run(ctx)
		NoError(t, err)
		_, err = n.RepointBucket(ctx, api.RepointBucket{From: mirror, To: moved})
		NoError(t, err)
		second.Bucket.URL = moved
		NoError(t, StartNode(t, second).JoinCluster(ctx, api.JoinCluster{Token: token.Token})) // the token is still good
	})
}

func TestMayBeSameBucket(t *testing.T) {
	dir := t.TempDir()
	NoError(t, os.Symlink(dir, dir+"/link"))
	for urls, want := range map[[2]string]bool{
		{"s3://bar/site1", "s3://bar/site1?endpoint=https://s3.example.com"}: true,
		{"s3://bar/site1", "s3://bar/site3"}:                                 false,
		{"s3://bar/site1", "s3://baz/site1"}:                                 false,
		{"s3://bar", "no URL"}:                                               false,
		{"file://" + dir, "file://" + dir + "/link"}:                         true,
		{"file://" + dir, "file://" + dir + "/other"}:                        false,
	} {
		if gateway.MayBeSameBucket(urls[0], urls[1]) != want {
			t.Errorf("%q: want %t", urls, want)
		}
	}
}
