package snapshots

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestDiffPagesCoverEachByteOnce(t *testing.T) {
	const changes, skipped = api.MaxDiffRanges + 3, 512
	pages, covered := 0, int64(0)
	for offset := int64(skipped); offset != 0; pages++ {
		var page api.SnapshotDiff
		for i := range uint64(changes) {
			if addChange(&page, offset, volumelog.Change{Offset: i * 8192, Length: 4096}) != nil {
				break
			}
		}
		for _, r := range page.Ranges {
			covered += r.Length
		}
		offset = page.NextOffset
	}
	if pages != 2 || covered != changes*4096-skipped {
		t.Errorf("%d pages cover %d bytes", pages, covered)
	}
}
