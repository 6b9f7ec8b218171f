package snapshot

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// owner holds the snapshots of one volume.
type owner struct {
	mu    sync.Mutex
	all   []api.Snapshot
	lists int
	held  string
	fails string // an action
	limit int    // of snapshots; 0: none
	stuck string // UUID of a snapshot that cannot be deleted
}

func (o *owner) Snapshots(context.Context, string) ([]api.Snapshot, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lists++
	return slices.Clone(o.all), nil
}

func (o *owner) DeleteSnapshot(_ context.Context, _, id string) error {
	if id == o.stuck {
		return errors.New("injected")
	}
	o.edit(func() { o.all = slices.DeleteFunc(o.all, func(s api.Snapshot) bool { return s.UUID == id }) })
	return nil
}

func (o *owner) SnapshotStep(_ context.Context, _ string, r api.SnapshotStep) (s api.Snapshot, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch r.Action {
	case o.fails:
		return s, errors.New("injected")
	case api.StepHold:
		o.held = r.Group
	case api.StepTake:
		if o.limit > 0 && len(o.all) >= o.limit {
			return s, api.Errorf(api.CodeConflict, "limit reached").Because(api.ReasonLimitReached)
		}
		s = api.Snapshot{UUID: uuid.NewString(), Name: r.Name, Group: o.held, Schedule: r.Schedule}
		o.held, o.all = "", append(o.all, s)
	case api.StepAbort:
		o.held, o.all = "", slices.DeleteFunc(o.all, func(s api.Snapshot) bool { return s.Group == r.Group })
	}
	return s, nil
}

func (o *owner) edit(change func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
}

func (o *owner) want(t *testing.T, want string) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	var names []string
	for _, s := range o.all {
		names = append(names, strings.TrimSuffix(strings.TrimPrefix(s.Name, "h-20000101T"), "00Z"))
	}
	if got := strings.Join(names, " "); got != want || o.held != "" {
		t.Fatalf("snapshots %q, want %q; held by %q", got, want, o.held)
	}
}

func TestFailedGroupLeavesNothing(t *testing.T) {
	for _, action := range []string{api.StepHold, api.StepTake} {
		a := new(owner)
		if _, err := (Group{{"a", a}, {"b", &owner{fails: action}}}).Take(t.Context(), "s", ""); err == nil {
			t.Errorf("%s: no error", action)
		}
		a.want(t, "")
	}
}

func TestRetryAcceptsOnlyAWholeGroup(t *testing.T) {
	g, ctx := Group{{"a", new(owner)}, {"b", new(owner)}}, api.Idempotent(t.Context())
	for i, c := range []struct {
		group Group
		name  string
		ok    bool
	}{{g, "whole", true}, {g, "whole", true}, {g[:1], "apart", true}, {g, "apart", false}, {g[1:], "apart", true}, {g, "apart", false}} {
		if _, err := c.group.Take(ctx, c.name, ""); (err == nil) != c.ok {
			t.Errorf("request %d: %v", i, err)
		}
	}
	g[1].Owner.(*owner).want(t, "whole apart")
}
