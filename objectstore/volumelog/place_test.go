package volumelog

import (
	"testing"

	"github.com/google/uuid"
)

// A node has stored an object without writes, which the bucket has lost, and another owner's fence lies in its place, with the same LSN. It is not
// taken for the object.
func TestFenceInTheOwnPlace(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	a, _ := attach(t, b, id, want(1, 1, 0), "a")
	a.puts(2)
	if err := a.put(3, 3, 2); err != nil { // changes attributes, for example
		t.Fatal(err)
	}
	from, lsn, _ := a.Stored()
	if from != (Position{Epoch: 1, Seq: 4}) || lsn != 2 {
		t.Fatalf("stored is up to %v, LSN %d", from, lsn)
	}
	b.set(LogKey(id, Position{Epoch: 1, Seq: 3}), nil)
	attach(t, b, id, want(2, 1, 2), "b") // puts its fence at the first number that is missing
	if h, err := readHeader(ctx, b, id, Position{Epoch: 1, Seq: 3}, -1); err != nil || h.Kind != KindFence || h.LastLSN != lsn {
		t.Fatalf("%+v, %v", h, err)
	}
	w := want(3, 1, lsn)
	w.From, w.FromLSN = from, lsn
	_, _, err := Attach(ctx, b, id, w, newImage(t, b, id).replay())
	wantErr(t, err, ErrGap)
}
