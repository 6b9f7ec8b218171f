package driver

import (
	"context"
	"encoding/json"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/isergate/isergate/gateway/api"
)

// A real gateway needs 250,000 ranges to fill a page.
func TestRangesSpanPages(t *testing.T) {
	const perPage, size = 3000, 3 * 3000 * 1024
	for name, c := range map[string]struct {
		failAt   int64
		messages []int
	}{
		"complete":    {-1, []int{4096, 4096, 808}},
		"interrupted": {2 * perPage * 1024, []int{4096}},
	} {
		t.Run(name, func(t *testing.T) {
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				offset, err := strconv.ParseInt(r.FormValue("offset"), 10, 64)
				if err != nil || offset == c.failAt {
					w.WriteHeader(http.StatusNotFound)
					return
				}
				page := api.SnapshotDiff{NextOffset: (offset + perPage*1024) % size}
				for i := range int64(perPage) {
					page.Ranges = append(page.Ranges, api.ChangedRange{Offset: offset + i*1024, Length: 512})
				}
				_ = json.NewEncoder(w).Encode(page) // the client reports a failure
			}))
			defer gateway.Close()
			client := api.NewClientOver("gateway", func(context.Context) (net.Conn, error) { return net.Dial("tcp", gateway.Listener.Addr().String()) })
			defer client.Close()
			controller := &Controller{Client: func() *api.Client { return client }}

			var messages []int
			var next int64
			target, request := api.Snapshot{VolumeUUID: "v", UUID: "s", SizeBytes: size}, &csi.GetMetadataAllocatedRequest{MaxResults: math.MaxInt32}
			err := controller.sendRanges(t.Context(), "", target, request, func(ranges []*csi.BlockMetadata) error {
				messages = append(messages, len(ranges))
				for _, r := range ranges {
					if r.ByteOffset != next {
						t.Fatalf("got %v, want offset %d", r, next)
					}
					next += 1024
				}
				return nil
			})
			if (err != nil) != (c.failAt >= 0) || !slices.Equal(messages, c.messages) {
				t.Errorf("got messages of %v ranges, %v, want %v", messages, err, c.messages)
			}
		})
	}
}
