package extract_test

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/internal/extract"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// farBucket is so slow that something happens before each listing returns.
type farBucket struct {
	objectstore.Bucket
	meanwhile func()
}

func (b farBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(ctx, prefix, after, limit)
	b.meanwhile()
	return page, err
}

func TestReaderFindsTheEndOfABusyLog(t *testing.T) {
	onSite(t, 1, mib, func(t *testing.T, r *rig) {
		const enough = 200
		r.fill()
		var states [][]byte
		turn := make(chan struct{}, 1)
		far := farBucket{r.bucket, func() {
			turn <- struct{}{}
			defer func() { <-turn }()
			if len(states) < enough {
				r.write(0, 4096)
				r.upload()
				states = append(states, slices.Clone(r.image[:4096]))
			}
		}}
		found, err := volumelog.Find(t.Context(), extract.AsListed(far), "v")
		NoError(t, err)
		NoError(t, found.Err)
		before := len(states)
		d, err := extract.Open(t.Context(), far, found.ID, r.Nodes[0].Gateway().Parts.Keys, latest)
		NoError(t, err)
		if len(states) == enough {
			t.Fatalf("the reader has ended only with the writer, after %d uploads", enough)
		}
		got := make([]byte, mib)
		NoError(t, copyInto(t.Context(), d, got))
		state := slices.IndexFunc(states, func(s []byte) bool { return bytes.Equal(s, got[:4096]) })
		if state < before-1 || !bytes.Equal(got[4096:], r.image[4096:]) {
			t.Errorf("the copy has upload %d, and the export began after %d", state+1, before)
		}
	})
}
