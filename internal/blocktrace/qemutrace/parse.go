// Package qemutrace takes a guest's reads from QEMU's trace events. Only tests use it.
package qemutrace

import (
	"fmt"
	"strings"
	"time"

	"github.com/isergate/isergate/internal/blocktrace"
)

// Read is a read with its times.
type Read struct {
	blocktrace.Read
	Began, Ended time.Time
}

// Options returns the options with which QEMU writes the events of a virtio disk to a file.
func Options(file string) []string {
	return []string{
		"-global", "virtio-blk-device.request-merging=off", // so that the disk gets the recorded reads
		"-trace", "virtio_blk_handle_read", "-trace", "virtio_blk_req_complete", "-msg", "timestamp=on", "-D", file,
	}
}

// Parse returns the reads in the trace events of a guest with one disk, in the order in which they began.
func Parse(events string) (reads []Read, _ error) {
	inFlight := map[string]int{} // indexes of reads, by the request's address
	for line := range strings.Lines(events) {
		var thread, seconds, micros int64
		var event, device, request string
		var sector, sectors uint32
		fields, _ := fmt.Sscanf(line, "%d@%d.%d:%s vdev %s req %s sector %d nsectors %d",
			&thread, &seconds, &micros, &event, &device, &request, &sector, &sectors)
		at := time.Unix(seconds, micros*1000)
		switch i, isRead := inFlight[request]; {
		case fields == 8:
			r := blocktrace.Read{Offset: int64(sector) * 512, Length: int64(sectors) * 512, InFlight: len(inFlight)}
			inFlight[request] = len(reads)
			reads = append(reads, Read{Read: r, Began: at})
		case event != "virtio_blk_req_complete":
			return nil, fmt.Errorf("unknown trace event %q", line)
		case isRead:
			reads[i].Ended = at
			delete(inFlight, request)
		}
	}
	return reads, nil
}
