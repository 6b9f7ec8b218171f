package images

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestDiffIsReadToItsLastPage(t *testing.T) {
	var failure error
	pageAt := func(offset int64) api.SnapshotDiff {
		return api.SnapshotDiff{Ranges: []api.ChangedRange{{Offset: offset}}, NextOffset: (offset + 512) % 1536}
	}
	d := pagedDiff{pageAt(0), func(_ context.Context, offset int64) (api.SnapshotDiff, error) { return pageAt(offset), failure }}
	for _, c := range []struct {
		failure error
		want    []int64
	}{{nil, []int64{0, 512, 1024}}, {errors.New("the earlier snapshot was deleted"), []int64{0}}} {
		var got []int64
		failure = c.failure
		err := d.eachPage(t.Context(), func(ranges []api.ChangedRange) error {
			got = append(got, ranges[0].Offset)
			return nil
		})
		if err != c.failure || !slices.Equal(got, c.want) {
			t.Errorf("got %v, %v; want %v, %v", got, err, c.want, c.failure)
		}
	}
}
