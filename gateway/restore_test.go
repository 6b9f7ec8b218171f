package gateway

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// Time is simulated, so it counts the rounds of requests and nothing else.
func TestRestoreAllOf200Volumes(t *testing.T) {
	testtier.System.Only(t)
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

// A site that cannot list a volume must not fence the one that serves it.
func TestRefusedRestoreFencesNobody(t *testing.T) {
	drain := func(source, to *worldSite) {
		t, id := to.w.t, to.nodes[0].gateway().catalog.State().Node.String()
		noError(t, errorOf(source.client().CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		noError(t, to.client().ChangeNode(t.Context(), id, api.ChangeNode{State: "draining"}))
	}
	beginPass := func(source, _ *worldSite) {
		r := api.BeginImport{CreateVolume: api.CreateVolume{Name: "v", SizeBytes: 1 << 20}, Source: "disk", SourceBytes: 4096, NewSource: true}
		noError(source.w.t, errorOf(source.client().BeginImport(source.w.t.Context(), "v", r)))
	}
	for name, c := range map[string]struct {
		to      siteOptions
		prepare func(source, to *worldSite)
		want    string
	}{
		"draining node":             {siteOptions{nodes: 3}, drain, "use another node"},
		"import pass below level 6": {siteOptions{level: 5}, beginPass, "format level 6"},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				t, ctx := w.t, w.t.Context()
				c.to.bucket = w.newBucket("first")
				source, to := w.newSite("a", siteOptions{bucket: c.to.bucket}), w.newSite("b", c.to)
				c.prepare(source, to)
				time.Sleep(20 * time.Second)
				stored := func() []objectstore.Info {
					list, err := c.to.bucket.raw().List(ctx, "volumes/", "", 1000)
					noError(t, err)
					return list
				}
				before := stored()
				_, err := to.nodes[0].client.RestoreVolume(ctx, api.RestoreVolume{Volume: "v", From: c.to.bucket.url, Force: true, AllowLoss: true})
				if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want a conflict with %q", err, c.want)
				}
				if after := stored(); len(after) != len(before) {
					t.Errorf("the volume had %d objects, and has %d after: %v", len(before), len(after), err)
				}
			})
		})
	}
}
