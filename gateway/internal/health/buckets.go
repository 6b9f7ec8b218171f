package health

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// compareBuckets finds nodes that disagree on the bucket of new volumes. It compares whole URLs, as
// mirrors and standbys do.
func (e *evaluation) compareBuckets() {
	users, allLocal := map[string][]string{}, true
	for _, n := range e.Overview.Nodes {
		if n.Status == nil || n.Status.Cluster != "" { // without quorum, it may have missed a mirror switch
			continue
		}
		location, err := objectstore.ParseURL(n.Status.Bucket.URL)
		if err != nil {
			continue
		}
		// Older releases report neither VirtualHost nor Local.
		location.VirtualHost = false
		allLocal = allLocal && (n.Status.Bucket.Local || location.Dir == filepath.Join(n.Status.DataDir, "bucket"))
		url := api.ReadableURLs(location.String())
		users[url] = append(users[url], n.ID)
	}
	if len(users) < 2 || allLocal { // local_bucket covers the default buckets
		return
	}
	f, _ := e.problem(api.ProblemBucketsDiffer, "")
	var details []string
	for _, url := range slices.Sorted(maps.Keys(users)) {
		details = append(details, url+" on "+e.names(users[url]))
		f.Nodes = append(f.Nodes, users[url]...)
	}
	f.Summary = "The nodes store new volumes in different buckets, so a recovery from one bucket would miss volumes."
	f.Detail, f.Command = strings.Join(details, "; "), "isergate problem list --details"
	f.Next = "Give all nodes the same bucket.url, and restart them one at a time. Then move any volumes that are in the wrong bucket."
}

// otherBucket finds a volume in a bucket that no node has configured. That may be intended.
func (e *evaluation) otherBucket(v *api.Volume) {
	other := func(b api.BucketUse) bool { return b.URL == v.Bucket && !b.Configured && !b.Local }
	mayOwn := func(n api.NodeOverview) bool { return n.Status == nil && strings.HasPrefix(v.Bucket, "file:") }
	if v.Trash != nil || !slices.ContainsFunc(e.Overview.Buckets, other) || slices.ContainsFunc(e.Overview.Nodes, mayOwn) {
		return
	}
	f := e.add(api.ProblemBucketsDiffer, "volumes", v.Name, api.ReadableURLs(v.Bucket), advice{
		"A recovery from the configured bucket would miss %s.", "Correct bucket.url, or move the volumes to it.", "status",
	})
	f.Title, f.Severity, f.Action = "Volumes in another bucket", api.SeverityNotice, api.ActionDismiss
}
