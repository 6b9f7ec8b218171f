package health

import (
	"cmp"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// throttledBuckets finds the stores that throttle a node. An outage of the same bucket replaces that
// problem, because the nodes notice it at different times.
func (e *evaluation) throttledBuckets() {
	for _, n := range e.Overview.Nodes {
		if n.Status == nil {
			continue
		}
		for _, b := range n.Status.Buckets {
			subject := bucketSubject(b.URL)
			if b.ThrottledSince == nil || e.found[string(api.ProblemBucketUnreachable)+":"+subject] != nil {
				continue
			}
			f, _ := e.problem(api.ProblemBucketThrottled, subject)
			f.Bucket, f.Detail, f.Command = b.URL, cmp.Or(f.Detail, b.Detail), "isergate cost"
			f.Summary = "The store of " + api.ReadableURLs(b.URL) + " is throttling requests, so uncached reads, uploads and commands are slower."
			f.Next = "Raise the request limit of the store or its KMS, or reduce the load on it. The gateway adapts its request rate by itself."
			f.on(n.ID).began(b.ThrottledSince)
		}
	}
}

// throttling returns the problem of a bucket whose store throttles a node, or nil.
func (e *evaluation) throttling(node, url string) *finding {
	f := e.found[string(api.ProblemBucketThrottled)+":"+bucketSubject(url)]
	if f == nil || node != "" && !slices.Contains(f.Nodes, node) {
		return nil
	}
	return f
}

// uploadsFail reports whether a volume's uploads have been failing for longer than a retry takes.
func (e *evaluation) uploadsFail(s *api.VolumeSummary) bool {
	return s.DestageFailing != nil && e.Overview.Time.Sub(*s.DestageFailing) >= stuckAfter
}
