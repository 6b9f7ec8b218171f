package volumes

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/scsi"
)

func TestMediumGeometryAndData(t *testing.T) {
	for _, block := range []int32{512, 4096} {
		t.Run(fmt.Sprint(block), func(t *testing.T) {
			n := StartNode(t, NodeConfig(t))
			v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 4 << 20, BlockSize: block})
			m := v.Medium()
			g := m.Geometry()
			if g.BlockSize != uint32(block) || g.Blocks*uint64(g.BlockSize) != 4<<20 || g.PhysicalSize != 4096 || g.OptimalBlocks*g.BlockSize != 1<<20 {
				t.Fatalf("%+v", g)
			}
			data := bytes.Repeat([]byte("isergate"), int(4*block)/8)
			WriteBlocks(t, m, 5, data)
			if got := ReadBlocks(t, m, 5, 4); !bytes.Equal(got, data) {
				t.Fatal("what was written does not come back")
			}
			mapped, count, err := m.Mapped(t.Context(), 5, 4)
			if err != nil || !mapped || count < 1 || count > 4 {
				t.Fatalf("mapped %v for %d blocks, %v", mapped, count, err)
			}
			if err := m.WriteSame(t.Context(), scsi.Extent{LBA: 5, Blocks: 1}, bytes.Repeat([]byte{7}, int(block)), false); err != nil {
				t.Fatal(err)
			}
			if err := m.Deallocate(t.Context(), []scsi.Extent{{LBA: 6, Blocks: 3}}, true); err != nil {
				t.Fatal(err)
			}
			if err := m.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
			want := append(bytes.Repeat([]byte{7}, int(block)), make([]byte, 3*block)...)
			if got := ReadBlocks(t, m, 5, 4); !bytes.Equal(got, want) {
				t.Fatal("write same and unmap do not read as they should")
			}
			c := m.Contract()
			if c.Ack != scsi.LevelLocal || c.Flush != scsi.LevelLocal || !c.Met || c.Epoch != 1 || c.Acked.LSN != 3 || c.Local.LSN != 3 || c.WriteCache() {
				t.Fatalf("%+v", c)
			}
		})
	}
}

// The smallest cache that a configuration may ask for takes the largest pieces that a logical unit hands over.
func TestSmallestCacheTakesTheLargestPiece(t *testing.T) {
	c := NodeConfig(t)
	c.Cache.Journal, c.Cache.Segment, c.Cache.DirtyBudget, c.Cache.Arena = 4*4096, 4096, 1, 1
	least := map[string]*units.Size{"cache.journal": &c.Cache.Journal, "cache.segment": &c.Cache.Segment, "cache.dirty_budget": &c.Cache.DirtyBudget, "cache.arena": &c.Cache.Arena}
	for _, fault := range c.Complete() {
		size, ok := least[fault.Key]
		_, text, _ := strings.Cut(fault.Text, "outside ")
		text, _, _ = strings.Cut(text, " ")
		if err := size.Set(text); !ok || err != nil {
			t.Fatal(fault, err)
		}
	}
	if faults := c.Complete(); faults != nil {
		t.Fatal(faults)
	}
	m := CreateVolume(t, StartNode(t, c), api.CreateVolume{Name: "v", SizeBytes: 64 << 20, BlockSize: 4096}).Medium()
	for i := range uint64(16) {
		WriteBlocks(t, m, i*scsi.MaxLanding/4096, bytes.Repeat([]byte{byte(i + 1)}, scsi.MaxLanding))
	}
}

// MODE SELECT of WCE=0 raises ack to flush, survives a restart, and is undone by WCE=1.
func TestWriteCacheSwitchIsDurable(t *testing.T) {
	cfg := NodeConfig(t)
	n := StartNode(t, cfg)
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Ack: "memory", Flush: "local"})
	if c := v.Medium().Contract(); !c.WriteCache() {
		t.Fatalf("%+v", c)
	}
	if err := v.Medium().SetWriteCache(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	n = StartNode(t, cfg)
	v = n.VolumeByID(v.ID)
	if c := v.Medium().Contract(); c.WriteCache() || c.Ack != scsi.LevelLocal {
		t.Fatalf("%+v", c)
	}
	if err := v.Medium().SetWriteCache(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if c := v.Medium().Contract(); !c.WriteCache() || c.Ack != scsi.LevelMemory {
		t.Fatalf("%+v", c)
	}
}
