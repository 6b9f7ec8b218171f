package testsite

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// HasProblem takes the start of an ID.
func HasProblem(t *testing.T, n *Node, id string) bool {
	h, err := n.Health(t.Context())
	NoError(t, err)
	return slices.ContainsFunc(h.Problems, func(p api.Problem) bool { return strings.HasPrefix(p.ID, id) })
}

// ProblemBecomes waits in simulated time.
func ProblemBecomes(t *testing.T, n *Node, id string, open bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Minute); HasProblem(t, n, id) != open; time.Sleep(5 * time.Second) {
		if time.Now().After(end) {
			t.Fatalf("%s: open is still %t", id, !open)
		}
	}
}

func ProblemStays(t *testing.T, n *Node, id string, d time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; {
		if time.Sleep(5 * time.Second); !HasProblem(t, n, id) {
			t.Fatalf("%s closed after %v", id, time.Since(began))
		}
	}
}

// LiftedProblem returns guard_lifted, or the zero value.
func LiftedProblem(ctx context.Context, c *api.Client) (api.Problem, error) {
	h, err := c.Health(ctx)
	for _, p := range h.Problems {
		if p.Code == api.ProblemGuardLifted {
			return p, err
		}
	}
	return api.Problem{}, err
}

// ProblemOf returns the first problem of a code, or nil.
func ProblemOf(t *testing.T, n *Node, code api.ProblemCode) *api.Problem {
	t.Helper()
	h, err := n.Health(t.Context())
	NoError(t, err)
	if i := slices.IndexFunc(h.Problems, func(p api.Problem) bool { return p.Code == code }); i >= 0 {
		return &h.Problems[i]
	}
	return nil
}
