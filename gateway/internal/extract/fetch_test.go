package extract_test

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/extract"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// thinLink shares a rate among the downloads of payload. Like the S3 client, it gives up a download
// that gets less than 4 KiB/s for 30 s.
type thinLink struct {
	objectstore.Bucket
	rate            int64
	lose            func() bool // reports that the object of this download is missing
	active, carried atomic.Int64
}

func (l *thinLink) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := l.Bucket.GetRange(ctx, key, off, into)
	if err != nil || n < 60*kib {
		return n, err
	}
	if l.lose != nil && l.lose() {
		return 0, objectstore.ErrNotFound
	}
	l.active.Add(1)
	defer l.active.Add(-1)
	const step = 4 * kib
	for got, since := 0, time.Now(); got < n; got += step {
		if got%(30*step) == 0 {
			since = time.Now()
		}
		if err := backoff.Sleep(ctx, time.Duration(step*l.active.Load())*time.Second/time.Duration(l.rate)); err != nil {
			return 0, err
		}
		l.carried.Add(step)
		if time.Since(since) > 30*time.Second {
			return 0, fmt.Errorf("%w: the download has stalled", objectstore.ErrTransient)
		}
	}
	return n, nil
}

func TestDownloadsAreNotWasted(t *testing.T) {
	for name, c := range map[string]struct {
		rate  int64
		loses int64 // every so many downloads
	}{
		"on a link of 256 kbit/s": {rate: 32_000},
		"when objects vanish":     {rate: 1_500_000, loses: 7},
	} {
		t.Run(name, func(t *testing.T) {
			onSite(t, 1, 6*mib, func(t *testing.T, r *rig) {
				r.dense = true
				for off := 0; off < len(r.image); off += 256 * kib {
					r.write(off, 256*kib)
					r.upload()
				}
				id, keys := r.ID("v"), r.Nodes[0].Gateway().Parts.Keys
				NoError(t, r.Stop())
				for _, stream := range []bool{false, true} {
					var downloads atomic.Int64
					link := &thinLink{Bucket: r.bucket, rate: c.rate}
					link.lose = func() bool { return c.loses > 0 && downloads.Add(1)%c.loses == 0 }
					d, err := extract.Open(t.Context(), link, id, keys, latest)
					NoError(t, err)
					got := bytes.NewBuffer(nil)
					if stream {
						NoError(t, diskimage.WriteRaw(t.Context(), got, d))
					} else {
						got = bytes.NewBuffer(make([]byte, d.Size()))
						NoError(t, copyInto(t.Context(), d, got.Bytes()))
					}
					if !bytes.Equal(got.Bytes(), r.image) {
						t.Errorf("stream: %t: the image differs", stream)
					}
					if carried := link.carried.Load(); carried > int64(len(r.image))*21/20 {
						t.Errorf("stream: %t: the link has carried %d bytes for a disk of %d", stream, carried, len(r.image))
					}
				}
			})
		})
	}
}
