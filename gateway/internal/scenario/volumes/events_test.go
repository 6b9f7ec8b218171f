package volumes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// Of all that happened the latest are kept, the status has the end of them, and those of one volume are found by its name and, once it
// is gone, by its identity.
func TestEventsAreKept(t *testing.T) {
	n := StartNode(t, NodeConfig(t))
	ctx := t.Context()
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20})
	list := func(volume string) []api.Event {
		t.Helper()
		events, err := n.Events(ctx, volume)
		if err != nil {
			t.Fatal(err)
		}
		return events
	}
	if events := list("v"); len(events) != 1 || events[0].Type != "volume_created" || events[0].Volume != "v" {
		t.Errorf("%+v", events)
	}
	for i := range api.KeptEvents - 1 {
		n.Parts.Events.Emit("info", "drained", uuid.Nil, fmt.Sprint(i))
	}
	events := list("")
	if len(events) != api.KeptEvents || events[0].Type != "volume_created" || events[len(events)-1].Text != fmt.Sprint(api.KeptEvents-2) {
		t.Errorf("%d events, from %+v to %+v", len(events), events[0], events[len(events)-1])
	}
	if s, err := n.Status(ctx); err != nil || len(s.Events) != api.StatusEvents || s.Events[api.StatusEvents-1] != events[len(events)-1] {
		t.Errorf("%+v, %v", s.Events, err)
	}
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{}); err != nil {
		t.Fatal(err)
	}
	if events := list(v.ID.String()); len(events) != 1 || events[0].Type != "volume_deleted" || events[0].Volume != v.ID.String() {
		t.Errorf("%+v", events)
	}
	_, err := n.Events(ctx, "v")
	WantCode(t, err, api.CodeNotFound, `no volume "v"`)
}

func TestRestoreEventOfUnwrittenVolumeHasNoTime(t *testing.T) {
	ctx, cfg := t.Context(), NodeConfig(t)
	n := StartNode(t, cfg)
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20})
	Until(t, "the volume is in the bucket", func() bool {
		volumes, err := gateway.InspectBucket(ctx, cfg.Bucket.URL, false, new(gateway.ReadSoFar))
		return err == nil && len(volumes) == 1 && volumes[0].Name == "v"
	})
	if err := n.DeleteVolume(ctx, "v", api.DeleteVolume{}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.RestoreVolume(ctx, api.RestoreVolume{From: cfg.Bucket.URL, Volume: "v"}); err != nil {
		t.Fatal(err)
	}
	events, err := n.Events(ctx, "v")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events {
		if e.Type == "volume_restored" && strings.HasPrefix(e.Text, "volume v was restored at LSN 0, generation ") {
			return
		}
	}
	t.Errorf("no restore event without a time in %+v", events)
}
