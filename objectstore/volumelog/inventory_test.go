package volumelog

import (
	"testing"

	"github.com/google/uuid"
)

func TestInventoryListsOneWindow(t *testing.T) {
	const limit = 300
	for _, n := range []uint64{700, 3500} {
		b, id, body := newMemBucket(), uuid.New(), make([]byte, HeaderBlock+1)
		for seq := uint64(1); seq < n; seq++ {
			b.objs[LogKey(id, Position{Epoch: 1, Seq: seq})] = body
		}
		lost, manifest := Position{Epoch: 1, Seq: n - 5}, SnapshotKey(id, Position{Epoch: 1, Seq: n})
		delete(b.objs, LogKey(id, lost))
		b.objs[manifest] = body

		inv := Inventory{Bucket: b}
		noError(t, inv.Narrow(ctx, id, limit))
		if listed, _ := inv.HasMapKey(ctx, manifest); !listed || len(inv.listed[id].data) != limit || b.count("list") != 2 {
			t.Errorf("%d objects: window %v after %d listings; manifest listed: %v", n, inv.Window, b.count("list"), listed)
		}
		gap, err := inv.FindGap(ctx, id, Position{Epoch: 1, Seq: 1}, Position{Epoch: 1, Seq: n}, func(Position) bool { return false },
			func(Position) (*Header, error) { return nil, corruptf("missing") })
		if gap != lost || err != nil || b.count("list") > int(n/limit)+2 {
			t.Errorf("%d objects: gap at %v after %d listings: %v", n, gap, b.count("list"), err)
		}
	}
}
