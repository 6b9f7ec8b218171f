package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestBucketsDiffer(t *testing.T) {
	at := func(url string) api.Status { return api.Status{DataDir: "/c", Bucket: api.Bucket{URL: url}} }
	site, local := at("s3://bar/site1"), api.Status{Bucket: api.Bucket{URL: "file:///a/bucket", Local: true}}
	for name, c := range map[string]struct {
		others, third api.Status
		differ        bool
	}{
		"same":            {site, site, false},
		"prefix":          {site, at("s3://bar/site3"), true},
		"endpoint":        {site, at("s3://bar/site1?endpoint=https://s3.example.com"), true},
		"no bucket.url":   {site, local, true},
		"older spelling":  {at("s3://bar/site1?path_style=false"), site, false},
		"default buckets": {local, at("file:///c/bucket"), false},
		"mirror switch":   {site, api.Status{Bucket: api.Bucket{URL: "s3://bar/site1", Configured: "s3://old"}}, false},
		"missed a switch": {site, api.Status{Bucket: api.Bucket{URL: "s3://old"}, Cluster: "cut off"}, false},
	} {
		in := healthy()
		nodes := in.Overview.Nodes
		nodes[0].Status, nodes[1].Status, nodes[2].Status = &c.others, &c.others, &c.third
		problems := Evaluate(in)
		i := slices.IndexFunc(problems, func(p api.Problem) bool { return p.Code == api.ProblemBucketsDiffer })
		if i >= 0 != c.differ || c.differ && !strings.Contains(problems[i].Detail, c.third.Bucket.URL+" on node gw-c") {
			t.Errorf("%s: %+v", name, problems)
		}
	}
}

func TestVolumeInAnotherBucket(t *testing.T) {
	for _, configured := range []bool{false, true} {
		in := healthy()
		in.Volumes[0].Bucket, in.Overview.Buckets = "s3://old", []api.BucketUse{{URL: "s3://old", Configured: configured}}
		problems := Evaluate(in)
		if listed := slices.ContainsFunc(problems, func(p api.Problem) bool { return p.ID == "buckets_differ:volumes" }); listed == configured {
			t.Errorf("configured %t: %+v", configured, problems)
		}
	}
}

func TestFullBucketQuotesTheStore(t *testing.T) {
	in := healthy()
	in.Overview.Nodes[0].Status.Buckets = []api.BucketUse{{URL: "s3://b", FullSince: &in.Overview.Time, Detail: "storage cap exceeded"}}
	if p := Evaluate(in); len(p) != 1 || p[0].Code != api.ProblemBucketFull || p[0].Detail != "storage cap exceeded" {
		t.Errorf("%+v", p)
	}
}
