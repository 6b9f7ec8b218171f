package format

import (
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func TestInvalidRangeFences(t *testing.T) {
	next := func(epoch uint64) []Record { return []Record{{RecordNextEpoch, le.AppendUint64(nil, epoch)}} }
	for name, change := range map[string]func(*Header){
		"":             func(*Header) {},
		"no record":    func(h *Header) { h.Records = nil },
		"short record": func(h *Header) { h.Records[0].Data = []byte{1} },
		"backwards":    func(h *Header) { h.Records = next(3) },
		"too far":      func(h *Header) { h.Records = next(1 << 40) },
		"mid-epoch":    func(h *Header) { h.Seq = 1 },
		"open object":  func(h *Header) { h.Kind = KindOpen },
	} {
		h := &Header{
			Kind: KindFence, Volume: uuid.New(), Epoch: 3, Generation: 1, FirstLSN: 1, Attributes: testAttributes,
			Format: Format3, Features: FeatureRangeFence, Records: next(259),
		}
		change(h)
		body := make([]byte, HeaderBlock)
		EncodeHeader(body, h)
		if _, err := DecodeHeader(body); (name == "") != (err == nil) || name != "" && !errors.Is(err, objectstore.ErrCorrupt) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

var testAttributes = Attributes{Name: "vol", SizeBytes: 1 << 30, BlockSize: 512}
