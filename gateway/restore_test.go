package gateway

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// Time is simulated, so it counts the rounds of requests and nothing else.
func TestRestoreAllOf200Volumes(t *testing.T) {
	const volumes, requestsEach, limit = 200, 100, 30 * time.Second
	if testing.Short() {
		t.Skip("creates and restores many volumes")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, bucket := t.Context(), objectstore.NewMem()
		content := func(name string) []byte { return bytes.Repeat([]byte(name), 4096)[:4096] }
		lost := newSimSite(t, bucket).Node
		for i := range volumes {
			v := createVolume(t, lost, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 4096})
			writeBlocks(t, v.Medium(), 1, content(v.Name()))
		}
		if err := lost.Drain(ctx); err != nil {
			t.Fatal(err)
		}
		stopNode(t, lost)

		site := newSimSite(t, bucket)
		n, store, url := site.Node, site.link, site.link.url
		store.requests.Store(0)
		began, scanned := time.Now(), make(chan []api.Operation, 1)
		time.AfterFunc(2*time.Second, func() {
			all, _ := n.service.Operations(ctx)
			scanned <- all.Items
		})
		requests, err := n.service.Restorable(ctx, url)
		if err != nil || len(requests) != volumes {
			t.Fatalf("%d volumes: %v", len(requests), err)
		}
		t.Logf("scan: %d requests in %d rounds", store.requests.Load(), time.Since(began)/roundTrip)
		var ids []uuid.UUID
		api.RestoreEach(ctx, n, requests, api.RestoreParallel, func(_ int, r api.Restored, err error) {
			if err != nil {
				t.Error(err)
			} else {
				ids = append(ids, uuid.MustParse(r.Volume.UUID))
			}
		})
		took, sent := time.Since(began), store.requests.Load()
		t.Logf("in all: %d requests in %d rounds, %v", sent, took/roundTrip, took)
		if took > limit || sent > volumes*requestsEach {
			t.Errorf("want at most %d requests and %v", volumes*requestsEach, limit)
		}
		if ops := <-scanned; !slices.ContainsFunc(ops, func(op api.Operation) bool {
			return op.Kind == "bucket_scan" && op.Unit == "volumes" && op.Total == volumes && op.Done > 0 && op.Done < volumes
		}) {
			t.Errorf("operations during the scan: %+v", ops)
		}
		for _, id := range ids {
			if v := n.volume(id); !bytes.Equal(readBlocks(t, v.Medium(), 1, 1), content(v.Name())) {
				t.Errorf("volume %s has other content", v.Name())
			}
		}
	})
}
