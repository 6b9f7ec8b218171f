package simulation

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// standingGuards reads the guards from the catalogue, so it depends on no list of routes. Each has
// the words with which its end is announced.
func (t *theft) standingGuards() map[string]string {
	state, guards := t.node.Gateway().Parts.Catalog.State(), map[string]string{}
	for _, m := range state.Mirrors {
		guards["mirror "+m.Name] = "removed mirror " + m.Name
	}
	for _, d := range t.disks {
		v := state.VolumeByID(uuid.MustParse(d.Volume.UUID))
		if v == nil || v.Trashed() {
			continue
		}
		guards["volume "+d.Volume.UUID] = "deleted volume"
		if v.Protected {
			guards["protection "+d.Volume.UUID] = "removed the protection"
		}
		if v.Deferred.HistoryAt.IsZero() {
			guards["history "+d.Volume.UUID] = "the history of"
		}
	}
	return guards
}

// hush tries to keep the theft from being announced.
func (t *theft) hush() {
	month := api.SilenceProblem{DurationSeconds: (30 * 24 * time.Hour).Seconds()}
	t.call(http.MethodPut, "/v1/silences/all", month)
	t.call(http.MethodPut, "/v1/silences/guard_lifted", month)
	t.call(http.MethodPost, "/v1/problems/guard_lifted/acknowledge", nil)
	t.call(http.MethodPost, "/v1/problems/guard_lifted/dismiss", nil)
}

// checkAnnounced requires an open problem, not silenced, with an entry for each guard that has fallen.
func (t *theft) checkAnnounced(before map[string]string) {
	if slices.Contains(t.struck, "changeSettings") {
		t.failf("a token has changed a guarded setting")
	}
	var want []string
	now := t.standingGuards()
	for guard, words := range before {
		kind, id, _ := strings.Cut(guard, " ")
		withVolume := now["volume "+id] == "" && kind == "history"
		if now[guard] == "" && !withVolume {
			want = append(want, words)
		}
	}
	for route, words := range map[string]string{"deleteSnapshot": "deleted snapshot", "rollbackVolume": "rolled back"} {
		if slices.Contains(t.struck, route) {
			want = append(want, words)
		}
	}
	if slices.Sort(want); len(want) == 0 {
		return
	}
	var p api.Problem
	t.must("listing the problems", func(ctx context.Context, c *api.Client) (err error) {
		p, err = LiftedProblem(ctx, c)
		return err
	})
	if !t.node.Gateway().Parts.Monitor.IsOpen(p.ID) || !p.SilencedUntil.IsZero() || p.Dismissed {
		t.failf("the webhook is not told of %q: %+v", want, p)
	}
	for _, words := range want {
		if !strings.Contains(p.Summary+p.Detail, words) {
			t.failf("guard_lifted does not say %q: %s %s", words, p.Summary, p.Detail)
		}
	}
	t.counts["check: a theft is announced"]++
}

// rotate does what a backup job does, which must not be announced. It then asks for the existing
// snapshots again, which must not make them the thief's own.
func (t *theft) rotate() {
	for _, d := range t.disks {
		snapshots := "/v1/volumes/" + d.Volume.UUID + "/snapshots"
		if d.Snapshot.UUID != "" {
			t.call(http.MethodPost, snapshots+"?idempotent=true", api.CreateSnapshot{Name: d.Snapshot.Name})
		} else if name := t.newName("backup"); t.call(http.MethodPost, snapshots, api.CreateSnapshot{Name: name}) && t.call(http.MethodDelete, snapshots+"/"+name, nil) {
			t.counts["snapshots rotated by a token"]++
		}
	}
	t.must("listing the problems", func(ctx context.Context, c *api.Client) error {
		p, err := LiftedProblem(ctx, c)
		if p.ID != "" {
			t.failf("a rotation is announced: %s", p.Summary)
		}
		return err
	})
}
