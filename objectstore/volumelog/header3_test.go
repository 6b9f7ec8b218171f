package volumelog

import (
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

func TestUnknownRequirementsStopAReader(t *testing.T) {
	o, b := attach3(t, newMemBucket(), uuid.New(), false, false), new(Builder)
	records := []Record{{Type: RecordOptional | 99, Data: textBytes(3 * HeaderBlock)}}
	noError(t, b.Reset(0, 0))
	_, header := o.finishNext(b, func(h *Header) { h.Records = records })
	m, err := o.WriteMap(ctx, Checkpoint{Position: Position{Epoch: 1, Seq: 1}}, o.img.sorted(), MapOptions{Records: records})
	noError(t, err)
	manifest, err := format.EncodeManifest(m)
	noError(t, err)
	if h, err := DecodeHeader(header); err != nil || !reflect.DeepEqual(h.Records, records) {
		t.Errorf("optional record: %v", err)
	}
	for _, change := range []func([]byte){
		func(b []byte) { b[format.FeaturesAt+1] = 1 },
		func(b []byte) { le.PutUint32(b[format.ExtendedFixed:], 99) },
	} {
		_, err := DecodeHeader(reseal(header, change))
		wantErr(t, err, ErrUnsupported)
		_, err = DecodeManifest(reseal(manifest, change))
		wantErr(t, err, ErrUnsupported)
	}
}

func TestWatermarkTellsLossFromUnfinishedUpload(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	attach3(t, b, id, false, false).puts(3)
	b.set(LogKey(id, Position{Epoch: 1, Seq: 2}), nil)
	_, _, err := Restore(ctx, b, id, NewIdentity(uuid.New()), Replay{})
	wantErr(t, err, ErrGap)
	if keys := b.keys("log/"); len(keys) != 3 {
		t.Errorf("the refused restore wrote to the log: %v", keys)
	}

	id = uuid.New()
	o := attach3(t, b, id, false, false)
	o.puts(1)
	noError(t, o.put(3, 3, 3)) // object 2 never arrives
	next, state := restore(t, b, id, "b")
	if state.LSN != 1 || state.Cut.Objects != 1 || next.Format() != Format3 {
		t.Errorf("format %d, state %+v", next.Format(), state)
	}
}
