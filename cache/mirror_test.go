package cache

import (
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The bucket is lost while a new owner loads a checkpoint. The copy lacks the data of both blocks.
func TestBridgeTakesALoadingCheckpointFromTheCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first objectstore.Bucket
		v, copied := openReloading(t, func(b objectstore.Bucket) objectstore.Bucket {
			first = b
			return heldParts{Bucket: b, err: objectstore.ErrTransient}
		})
		resume, err := v.PauseUploads()
		succeed(t, err)
		defer resume()
		wantLack := func(want bool) {
			t.Helper()
			if lacks, err := v.LacksMapIn(t.Context(), copied); lacks != want || err != nil {
				t.Fatalf("LacksMapIn: %v, %v", lacks, err)
			}
		}
		wantLack(true)
		if _, err := v.BridgeGapIn(t.Context(), copied); err == nil {
			t.Fatal("the gap was bridged without a map")
		}

		loading, err := volumelog.NewestCheckpoint(t.Context(), first, v.id)
		succeed(t, err)
		for _, key := range loading.PartKeys() {
			body, err := first.Get(t.Context(), key, 1<<20)
			succeed(t, err)
			succeed(t, copied.PutIfAbsent(t.Context(), key, body))
		}
		wantLack(false)
		missing, err := v.BridgeGapIn(t.Context(), copied)
		succeed(t, err)
		m, err := volumelog.NewestCheckpoint(t.Context(), copied, v.id)
		if succeed(t, err); missing != 8192 || m.Position != loading.Position || m.LSN != loading.LSN || m.Entries != 2 {
			t.Errorf("%d bytes are missing, and the copy has %+v", missing, m)
		}
	})
}
