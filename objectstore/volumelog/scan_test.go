package volumelog

import (
	"bytes"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// pathOrdered rejects the pages that a store which sorts by path component would misorder.
type pathOrdered struct{ objectstore.Bucket }

func (b pathOrdered) List(ctx context.Context, prefix, after string, max int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(ctx, prefix, after, max)
	if !slices.IsSortedFunc(page, func(x, y objectstore.Info) int {
		return slices.Compare(strings.Split(x.Key, "/"), strings.Split(y.Key, "/"))
	}) {
		return nil, objectstore.ErrUnsupported
	}
	return page, err
}

func TestStoreThatSortsByPath(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	o, _ := attach(t, b, id, want(1, 1, 0), "a")
	o.puts(3)
	o.checkpoint()
	o.puts(2)
	_, err := pathOrdered{b}.List(t.Context(), volumePrefix(id), "", request.ListMax)
	wantErr(t, err, objectstore.ErrUnsupported)

	expected, err := Inspect(t.Context(), b, id, true)
	wantErr(t, err, nil)
	if got, err := Inspect(t.Context(), pathOrdered{b}, id, true); err != nil || !reflect.DeepEqual(got, expected) {
		t.Errorf("got %+v, %v; want %+v", got, err, expected)
	}
	to := newMemBucket()
	if _, err := CatchUp(t.Context(), pathOrdered{b}, to, id, Position{}); err != nil || !maps.EqualFunc(b.objs, to.objs, bytes.Equal) {
		t.Errorf("the copy differs (%v)", err)
	}
}
