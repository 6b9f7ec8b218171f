package doctor

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/health"
)

// Health returns the problems of a running gateway and its cluster. For a gateway of the previous
// release, which has no such list, it applies the same rules to the gateway's overview.
func Health(ctx context.Context, node *api.Client) (api.Health, error) {
	h, err := node.Health(ctx)
	if api.CodeOf(err) != api.CodeNotFound {
		return h, err
	}
	o, err := node.Overview(ctx)
	in := health.Input{Overview: &o}
	if err == nil {
		in.Cluster, err = node.Cluster(ctx)
	}
	if err == nil && !o.Incomplete {
		in.Volumes, err = node.Volumes(ctx)
	}
	if err != nil {
		return h, err
	}
	problems := health.Evaluate(in)
	return api.Health{Verdict: health.Verdict(problems), Problems: problems}, nil
}

// Problems returns a failure for each problem of a running gateway and its cluster, given its
// status. Notices do not count. It uses only the API.
func Problems(ctx context.Context, node *api.Client, s api.Status) []Finding {
	failures, _ := findings(ctx, node, s)
	return failures
}

// findings returns the problems as failures, and the notices that are not dismissed as warnings.
func findings(ctx context.Context, node *api.Client, s api.Status) (failures, warnings []Finding) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	h, err := Health(ctx, node)
	if err != nil {
		return []Finding{{"gateway", Failed, err.Error(), "read the gateway's log"}}, nil
	}
	for _, p := range h.Problems {
		switch f := (Finding{string(p.Code), Failed, fmt.Sprintf("problem of severity %s: %s", p.Severity, p.Summary), p.Advice()}); {
		case p.Severity != api.SeverityNotice:
			failures = append(failures, f)
		case !p.Dismissed:
			f.Result = Warning
			warnings = append(warnings, f)
		}
	}
	if s.State != api.Serving && len(failures) == 0 {
		failures = []Finding{{"gateway", Failed, "the gateway is " + s.State, "read the gateway's log"}}
	}
	return failures, warnings
}
