package meta_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// TestHoldsACatalogue compares the types: what a one-node gateway's catalogue says of volumes, targets and buckets fits into the cluster's state, under the same
// names. The state may say more.
func TestHoldsACatalogue(t *testing.T) {
	for _, pair := range [][2]any{{catalog.Volume{}, meta.Volume{}}, {catalog.Target{}, meta.Target{}}, {catalog.Bucket{}, meta.Bucket{}}, {catalog.Reservations{}, meta.Reservations{}}} {
		holds(t, reflect.TypeOf(pair[0]), reflect.TypeOf(pair[1]))
	}
}

// inSettings are the fields that a cluster keeps as settings, because a released node stops at an
// unknown field. The cluster tests of each feature cover them.
var inSettings = map[string]bool{"Volume.CacheNotice": true, "Volume.Pinned": true, "Volume.Deferred": true, "Volume.Import": true, "ACL.Previous": true}

// standaloneOnly are the fields that a cluster has no use for.
var standaloneOnly = map[string]bool{"Volume.Lowered": true}

func holds(t *testing.T, from, to reflect.Type) {
	for from.Kind() == reflect.Slice || from.Kind() == reflect.Pointer {
		if to.Kind() != from.Kind() {
			t.Errorf("%v is a %v, and %v a %v", from, from.Kind(), to, to.Kind())
			return
		}
		from, to = from.Elem(), to.Elem()
	}
	if from == to || from.Kind() != reflect.Struct && from.Kind() == to.Kind() {
		return
	}
	if !strings.HasPrefix(from.PkgPath(), "github.com/isergate/") || to.Kind() != reflect.Struct {
		t.Errorf("%v is %v in the cluster's state", from, to)
		return
	}
	for _, f := range reflect.VisibleFields(from) {
		if f.Anonymous {
			continue // its fields come, too
		}
		if name := from.Name() + "." + f.Name; inSettings[name] || standaloneOnly[name] {
			continue
		}
		other, ok := to.FieldByName(f.Name)
		if !ok || other.Tag.Get("json") != f.Tag.Get("json") {
			t.Errorf("%v.%s (%s) has no counterpart in %v", from, f.Name, f.Tag, to)
			continue
		}
		holds(t, f.Type, other.Type)
	}
}

func TestCatalogueEntriesDecode(t *testing.T) {
	text := `{"id":"6f1f7a55-5a0b-4b7c-9c0e-0123456789ab","name":"db01","size_bytes":1073741824,"block_size":512,"policy":{"ack":"local","flush":"object","on_unmet":"block"},
		"dirty_budget_bytes":0,"write_through":true,"bucket":"file:///b","created":"2026-01-02T03:04:05Z","deleting":{"purge":true}}`
	var one catalog.Volume
	var many meta.Volume
	if err := json.Unmarshal([]byte(text), &one); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(text), &many); err != nil {
		t.Fatal(err)
	}
	if one.ID != many.ID || one.Policy != many.Policy || !many.Deleting.Purge || !one.Created.Equal(many.Created) || !many.WriteThrough {
		t.Fatalf("%+v became %+v", one, many)
	}
}

// What the SCSI front makes of reservations is what the cluster's state takes.
func TestReservationsDecode(t *testing.T) {
	for _, kind := range reservation.Types {
		var made reservation.State
		for i, r := range []reservation.Request{{Action: reservation.Register, ActionKey: 1, APTPL: true}, {Action: reservation.Reserve, Type: kind, Key: 1}, {Action: reservation.Register, ActionKey: 2}} {
			e, err := made.Apply(reservation.Nexus{Initiator: reservation.PortName("iqn.2026-01.example:i", [6]byte{byte(i / 2)}), Target: "t", Port: 1}, r)
			if err != nil {
				t.Fatal(err)
			}
			made = e.State
		}
		text, err := json.Marshal(catalog.Reservations{State: made})
		if err != nil {
			t.Fatal(err)
		}
		var kept meta.Reservations
		if err := json.Unmarshal(text, &kept); err != nil {
			t.Fatal(err)
		}
		if kept.Type != uint8(kind) || kept.Generation != 2 || len(kept.Registrants) != 2 || kept.Registrants[0] != (meta.Registrant{Initiator: "iqn.2026-01.example:i,i,0x000000000000", Target: "t", Port: 1, Key: 1, Holder: true}) {
			t.Errorf("%s became %+v", text, kept)
		}
	}
}
