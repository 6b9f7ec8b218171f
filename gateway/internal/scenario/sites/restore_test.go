package sites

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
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
		lost := NewSimSite(t, bucket).Node
		for i := range volumes {
			v := CreateVolume(t, lost, api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: 1 << 20, BlockSize: 4096})
			WriteBlocks(t, v.Medium(), 1, content(v.Name()))
		}
		if err := lost.Drain(ctx); err != nil {
			t.Fatal(err)
		}
		StopNode(t, lost)

		site := NewSimSite(t, bucket)
		n, store, url := site.Node, site.Link, site.Link.URL()
		store.Requests.Store(0)
		began, scanned := time.Now(), make(chan []api.Operation, 1)
		time.AfterFunc(2*time.Second, func() {
			all, _ := n.Parts.Service.Operations(ctx)
			scanned <- all.Items
		})
		requests, err := n.Parts.Service.Restorable(ctx, url)
		if err != nil || len(requests) != volumes {
			t.Fatalf("%d volumes: %v", len(requests), err)
		}
		t.Logf("scan: %d requests in %d rounds", store.Requests.Load(), time.Since(began)/RoundTrip)
		var ids []uuid.UUID
		api.RestoreEach(ctx, n, requests, api.RestoreParallel, func(_ int, r api.Restored, err error) {
			if err != nil {
				t.Error(err)
			} else {
				ids = append(ids, uuid.MustParse(r.Volume.UUID))
			}
		})
		took, sent := time.Since(began), store.Requests.Load()
		t.Logf("in all: %d requests in %d rounds, %v", sent, took/RoundTrip, took)
		if took > limit || sent > volumes*requestsEach {
			t.Errorf("want at most %d requests and %v", volumes*requestsEach, limit)
		}
		if ops := <-scanned; !slices.ContainsFunc(ops, func(op api.Operation) bool {
			return op.Kind == "bucket_scan" && op.Unit == "volumes" && op.Total == volumes && op.Done > 0 && op.Done < volumes
		}) {
			t.Errorf("operations during the scan: %+v", ops)
		}
		for _, id := range ids {
			if v := n.VolumeByID(id); !bytes.Equal(ReadBlocks(t, v.Medium(), 1, 1), content(v.Name())) {
				t.Errorf("volume %s has other content", v.Name())
			}
		}
	})
}

// A site that cannot list a volume must not fence the one that serves it.
func TestRefusedRestoreFencesNobody(t *testing.T) {
	drain := func(source, to *WorldSite) {
		t, id := to.W.T, to.Nodes[0].Gateway().Parts.Catalog.State().Node.String()
		NoError(t, ErrorOf(source.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		NoError(t, to.Client().ChangeNode(t.Context(), id, api.ChangeNode{State: "draining"}))
	}
	beginPass := func(source, _ *WorldSite) {
		r := api.BeginImport{CreateVolume: api.CreateVolume{Name: "v", SizeBytes: 1 << 20}, Source: "disk", SourceBytes: 4096, NewSource: true}
		NoError(source.W.T, ErrorOf(source.Client().BeginImport(source.W.T.Context(), "v", r)))
	}
	for name, c := range map[string]struct {
		to      SiteOptions
		prepare func(source, to *WorldSite)
		want    string
	}{
		"draining node":             {SiteOptions{Nodes: 3}, drain, "use another node"},
		"import pass below level 6": {SiteOptions{Level: 5}, beginPass, "format level 6"},
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, ctx := w.T, w.T.Context()
				c.to.Bucket = w.NewBucket("first")
				source, to := w.NewSite("a", SiteOptions{Bucket: c.to.Bucket}), w.NewSite("b", c.to)
				c.prepare(source, to)
				time.Sleep(20 * time.Second)
				stored := func() []objectstore.Info {
					list, err := c.to.Bucket.Raw().List(ctx, "volumes/", "", 1000)
					NoError(t, err)
					return list
				}
				before := stored()
				_, err := to.Nodes[0].Client.RestoreVolume(ctx, api.RestoreVolume{Volume: "v", From: c.to.Bucket.URL, Force: true, AllowLoss: true})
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
