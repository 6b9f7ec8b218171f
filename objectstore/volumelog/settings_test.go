package volumelog

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func (o *owner) record(t *testing.T, s Settings) {
	t.Helper()
	if err := o.PutSettings(ctx, s); err != nil {
		t.Fatal(err)
	}
}

func TestSettingsOfNewestOwnerWin(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	expect := func(ack string, outdated bool) {
		t.Helper()
		if r, err := ReadSettings(ctx, b, id); err != nil || r == nil || r.Ack != ack || r.Outdated != outdated {
			t.Fatalf("got %+v, %v; want ack %s, outdated %v", r, err, ack, outdated)
		}
	}
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	if r, err := ReadSettings(ctx, b, id); r != nil || err != nil {
		t.Fatal(r, err)
	}
	a.record(t, Settings{Ack: "local"})
	a.record(t, Settings{Ack: "object"})
	expect("object", false)

	c, _ := attach(t, b, id, want(4, 1, 0), "c")
	wantErr(t, a.PutSettings(ctx, Settings{Ack: "memory"}), ErrFenced)
	expect("object", true)

	// c is fenced while its record is in flight.
	beforeRequest(b, 1, func() {
		d, _ := restore(t, b, id, "d")
		d.record(t, Settings{Ack: "quorum"})
	})
	c.record(t, Settings{Ack: "memory"})
	expect("quorum", false)

	keys := b.keys("/settings/")
	for _, wrong := range [][]byte{b.body(keys[0]), []byte("garbage")} {
		b.set(keys[len(keys)-1], wrong)
		_, err := ReadSettings(ctx, b, id)
		wantErr(t, err, objectstore.ErrCorrupt)
	}
}

// An incomplete copy may hold the settings of epochs whose log it lacks. A restore reuses their numbers.
func TestSettingsOfLostEpochs(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	attach(t, b, id, want(1, 1, 0), "a")
	copied := cloneBucket(b)
	for range 2 {
		o, _ := restore(t, b, id, "b")
		o.record(t, Settings{Ack: "local"})
		key := settingsPrefix(id) + Position{Epoch: o.Epoch(), Seq: 1}.Path()
		copied.objs[key] = b.objs[key]
	}
	o, _ := restore(t, copied, id, "c")
	o.record(t, Settings{Ack: "object"})
	if r, err := ReadSettings(ctx, copied, id); err != nil || r.Ack != "object" {
		t.Errorf("got %+v, %v", r, err)
	}
}
