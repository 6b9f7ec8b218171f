package volumelog

import (
	"testing"

	"github.com/google/uuid"
)

func TestReceipt(t *testing.T) {
	for name, c := range map[string]struct {
		short bool // the bucket is a backup from LSN 3, and the receipt has LSN 5
		then  func(*memBucket, *owner)
		want  error
	}{
		"whole":        {then: func(*memBucket, *owner) {}},
		"later writes": {then: func(_ *memBucket, o *owner) { o.puts(2); o.checkpoint() }},
		"restart":      {then: func(b *memBucket, o *owner) { attach(t, b, o.id, want(2, 1, 5), "b") }},
		"later loss":   {then: func(b *memBucket, o *owner) { attach(t, b, o.id, want(2, 2, 5), "b") }},
		"restore":      {then: func(b *memBucket, o *owner) { restore(t, b, o.id, "b") }, want: ErrDiverged},
		"lost data":    {then: func(b *memBucket, o *owner) { b.set(LogKey(o.id, Position{Epoch: 1, Seq: 4}), nil) }, want: ErrBadCopy},
		"purged":       {then: func(b *memBucket, o *owner) { _, _ = PurgeDeleted(ctx, b, o.id, true) }, want: ErrPurged},
		"empty":        {then: func(b *memBucket, o *owner) { _, _ = Purge(ctx, b, o.id) }, want: ErrBadCopy},
		"short":        {short: true, then: func(*memBucket, *owner) {}, want: ErrBadCopy},
		"short and restarted": {short: true, want: ErrBadCopy, then: func(b *memBucket, o *owner) {
			attach(t, b, o.id, want(2, 1, 5), "b")
		}},
		"LSNs used again": {short: true, want: ErrDiverged, then: func(b *memBucket, o *owner) {
			next, _ := attach(t, b, o.id, want(2, 2, 3), "b")
			next.puts(4)
		}},
		"same node and epoch": {want: ErrDiverged, then: func(b *memBucket, o *owner) {
			_, _ = Purge(ctx, b, o.id)
			w := want(1, 1, 0)
			w.Writer.Node = o.writer.Node
			twin, _ := attach(t, b, o.id, w, "b")
			twin.puts(5)
			wantErr(t, BeginPurge(ctx, b, o.id, Owner{Nodes: []uuid.UUID{o.writer.Node}, Epoch: 1, Generation: 1, Writer: o.writer}), ErrNotOwner)
		}},
	} {
		b := newMemBucket()
		o, _ := attach(t, b, uuid.New(), want(1, 1, 0), "a")
		if o.puts(3); c.short {
			b = cloneBucket(b)
		}
		o.puts(2)
		receipt := o.Uploaded().Receipt(o.id)
		c.then(b, o)
		t.Run(name, func(t *testing.T) {
			before := cloneBucket(b)
			end, err := receipt.Check(ctx, b, DepthListing)
			if wantErr(t, err, c.want); !sameBuckets(before, b) {
				t.Error("the check has changed the bucket")
			}
			if c.want == nil || c.want == ErrDiverged {
				_, err = end.Check(ctx, b, DepthListing)
				wantErr(t, err, nil)
			}
		})
	}
}
