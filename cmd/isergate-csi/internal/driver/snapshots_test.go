package driver

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

func TestSnapshotIsReadyOnceUploaded(t *testing.T) {
	for level, ready := range map[string]bool{"local": false, "quorum": false, "object": true} {
		t.Run(level, func(t *testing.T) {
			s := api.Snapshot{UUID: uuid.NewString(), VolumeUUID: uuid.NewString(), Level: level}
			var taken atomic.Bool
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				var reply any = []api.Snapshot{}
				if r.Method == http.MethodPost || strings.HasSuffix(r.URL.Path, s.UUID) {
					reply = s
					taken.Store(true)
				} else if taken.Load() {
					reply = []api.Snapshot{s}
				}
				_ = json.NewEncoder(w).Encode(reply) // the client reports a failure
			}))
			defer gateway.Close()
			client := api.NewClientOver("gateway", func(context.Context) (net.Conn, error) { return net.Dial("tcp", gateway.Listener.Addr().String()) })
			defer client.Close()
			c := &Controller{Client: func() *api.Client { return client }}

			for _, call := range []string{"first", "repeated"} {
				reply, err := c.CreateSnapshot(t.Context(), &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: s.VolumeUUID})
				if err != nil || reply.Snapshot.ReadyToUse != ready {
					t.Errorf("%s CreateSnapshot: %v, %v", call, reply, err)
				}
			}
			for _, r := range []*csi.ListSnapshotsRequest{{}, {SourceVolumeId: s.VolumeUUID}, {SnapshotId: s.Cursor()}} {
				reply, err := c.ListSnapshots(t.Context(), r)
				if err != nil || len(reply.Entries) != 1 || reply.Entries[0].Snapshot.ReadyToUse != ready {
					t.Errorf("ListSnapshots(%v): %v, %v", r, reply, err)
				}
			}
		})
	}
}
