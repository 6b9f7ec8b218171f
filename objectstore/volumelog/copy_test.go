package volumelog

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func cloneBucket(b *memBucket) *memBucket {
	c := newMemBucket()
	for key, body := range b.objs {
		c.objs[key] = slices.Clone(body)
	}
	return c
}

func TestCheckCopy(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	o, _ := attach(t, b, id, want(1, 1, 0), "a")
	o.puts(3)
	o.checkpoint()
	o.puts(2)
	wantErr(t, o.put(7, 7, 7), nil) // overtakes object 6
	key := func(seq uint64) string { return LogKey(id, Position{Epoch: 1, Seq: seq}) }

	for name, c := range map[string]struct {
		change func(*memBucket)
		depth  Depth
		want   string
	}{
		"intact":                     {func(*memBucket) {}, DepthPayloads, ""},
		"empty":                      {func(c *memBucket) { clear(c.objs) }, DepthTail, "no objects"},
		"hole before the checkpoint": {func(c *memBucket) { delete(c.objs, key(2)) }, DepthHeaders, key(2)},
		"hole after the checkpoint":  {func(c *memBucket) { delete(c.objs, key(4)) }, DepthTail, key(4)},
		"out-of-order upload":        {func(c *memBucket) { delete(c.objs, key(7)) }, DepthTail, key(7)},
		"truncated":                  {func(c *memBucket) { c.objs[key(2)] = c.objs[key(2)][:HeaderBlock+1] }, DepthHeaders, key(2)},
		"flipped bit":                {func(c *memBucket) { c.objs[key(5)][HeaderBlock] ^= 1 }, DepthPayloads, key(5)},
		"restored elsewhere":         {func(c *memBucket) { restore(t, c, id, "b") }, DepthTail, "taken the volume over"},
		"accepted loss": {func(c *memBucket) {
			delete(c.objs, key(2))
			wantErr(t, MarkUnreadable(t.Context(), c, id, Position{Epoch: 1, Seq: 2}, true), nil)
		}, DepthHeaders, ""},
		"another writer": {func(c *memBucket) {
			clear(c.objs)
			other, _ := attach(t, c, id, want(1, 1, 0), "b")
			other.puts(7)
		}, DepthTail, "taken the volume over"},
	} {
		copied := cloneBucket(b)
		c.change(copied)
		err := CheckCopy(t.Context(), copied, id, o.Uploaded(), c.depth)
		if c.want == "" && err != nil || c.want != "" && (!errors.Is(err, ErrBadCopy) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// Wherever CatchUp is interrupted, repeating it yields an identical bucket.
func TestCatchUp(t *testing.T) {
	from, id := newMemBucket(), uuid.New()
	o, _ := attach(t, from, id, want(1, 1, 0), "a")
	o.puts(2)
	stale := cloneBucket(from)
	wantErr(t, o.put(3, 3, 300), nil) // several frames
	o.puts(1)
	o.checkpoint()

	for n := 1; n < 10; n++ {
		to := cloneBucket(stale)
		to.failNth(n, objectstore.ErrFull)
		_, _ = CatchUp(t.Context(), from, to, id, Position{})
		to.failNth(0, nil)
		if _, err := CatchUp(t.Context(), from, to, id, Position{}); err != nil || !maps.EqualFunc(from.objs, to.objs, bytes.Equal) {
			t.Errorf("interrupted at request %d: the copy differs (%v)", n, err)
		}
	}
	if n, err := CatchUp(t.Context(), from, stale, id, Position{Epoch: 1, Seq: 4}); n != 1 || err != nil {
		t.Errorf("copied %d objects before 1/4, want 1 (%v)", n, err)
	}
	restore(t, stale, id, "b")
	if n, err := CatchUp(t.Context(), from, stale, id, Position{}); n != 0 || err != nil {
		t.Errorf("copied %d objects into a different history (%v)", n, err)
	}
}
