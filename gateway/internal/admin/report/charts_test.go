package report

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestEventsFoldByTypeAndStep(t *testing.T) {
	event := func(at int64, kind, text string) api.Event {
		return api.Event{Time: time.Unix(at, 0), Type: kind, Text: text}
	}
	got := foldEvents([]api.Event{event(1, "moved", "a"), event(2, "down", "n"), event(59, "moved", "b"), event(60, "moved", "c")}, 60)
	want := []api.Event{event(1, "moved", "a (and 1 more of this type)"), event(2, "down", "n"), event(60, "moved", "c")}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
