package events

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// A failover of 1,000 volumes and later routine events leave the rare warning, also after restarts.
func TestRareWarningsOutlastFloods(t *testing.T) {
	dir := t.TempDir()
	var before []cache.Event
	for round, kind := range []string{"node_down", "volume_taken_over", "volume_created", "volume_created"} {
		l := New(slog.New(slog.DiscardHandler))
		l.Open(dir)
		if !slices.EqualFunc(l.All(), before, func(a, b cache.Event) bool { return a.Text == b.Text }) {
			t.Fatalf("round %d: %d events after the restart, %d before", round, len(l.All()), len(before))
		}
		for i := range min(1+round*1000, 1000) {
			l.Emit([]string{"warning", "info"}[round/2], kind, uuid.Nil, fmt.Sprint(round, i))
		}
		if before = l.All(); before[0].Type != "node_down" || len(before) > 2*api.KeptEvents {
			t.Fatalf("round %d: %d events, from %+v", round, len(before), before[0])
		}
		if err := l.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}
