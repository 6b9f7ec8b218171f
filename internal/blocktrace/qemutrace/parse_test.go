package qemutrace

import (
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
)

// The last event ends a write that has reused the address of a read.
const overlapping = `7@1.000008:virtio_blk_handle_read vdev 0x1 req 0xa sector 0 nsectors 1
7@1.000010:virtio_blk_handle_read vdev 0x1 req 0xb sector 2 nsectors 8
7@2.000000:virtio_blk_req_complete vdev 0x1 req 0xb status 0
7@3.000000:virtio_blk_req_complete vdev 0x1 req 0xa status 0
7@4.000000:virtio_blk_req_complete vdev 0x1 req 0xa status 0
`

func TestParse(t *testing.T) {
	want := []Read{
		{blocktrace.Read{Length: 512}, time.Unix(1, 8000), time.Unix(3, 0)},
		{blocktrace.Read{Offset: 1024, Length: 4096, InFlight: 1}, time.Unix(1, 10000), time.Unix(2, 0)},
	}
	if got, err := Parse(overlapping); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(overlapping)
	f.Fuzz(func(t *testing.T, events string) {
		reads, _ := Parse(events)
		for i, r := range reads {
			if r.Offset < 0 || r.InFlight > i {
				t.Errorf("read %d is %+v", i, r)
			}
		}
	})
}
