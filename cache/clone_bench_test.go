package cache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func forClones(o *Options) {
	o.FormatLevel, o.ReadCacheBytes, o.Collection.Manual = formatLevel4, 4<<30, true
}

func randomData(seed byte, n int) []byte {
	data := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func uploadSnapshot(b *testing.B, v *Volume, name string) {
	_, err := v.CreateSnapshot(b.Context(), name, SnapshotOptions{})
	benchOK(b, err)
	_, err = v.WaitSnapshot(b.Context(), name)
	benchOK(b, err)
}

// BenchmarkCloneUsable clones an uploaded snapshot, reopens the clone as a gateway does, and makes
// one write and one read of inherited data.
func BenchmarkCloneUsable(b *testing.B) {
	data := randomData(1, 1<<20)
	run := func(b *testing.B, parent *Volume) {
		writeBytes(b, parent, 0, data)
		uploadSnapshot(b, parent, "s")
		for b.Loop() {
			v, err := parent.Clone(b.Context(), "s", VolumeConfig{ID: uuid.New(), Name: "clone"})
			benchOK(b, err)
			_, err = v.e.Detach(b.Context(), v.id)
			benchOK(b, err)
			v, err = v.e.Volume(b.Context(), v.Status().Config)
			benchOK(b, err)
			writeBytes(b, v, 4096, data[:4096])
			readAndRelease(b, v, 0, 8192)
		}
	}
	b.Run("1GiB", func(b *testing.B) {
		v := benchVolume(b, Memory, 1<<30, wanBucket{objectstore.NewMem()}, forClones)
		for off := int64(0); off < 1<<30; off += 1 << 20 {
			writeBytes(b, v, off, data)
		}
		run(b, v)
	})
	for _, millions := range []uint64{1, 16} {
		b.Run(fmt.Sprintf("1TiB-%dM-extents", millions), func(b *testing.B) {
			bucket, m := scatteredVolume(b, millions<<20)
			e := benchVolume(b, Local, 1<<20, objectstore.NewMem(), forClones).e
			v, _, err := e.Restore(b.Context(), VolumeConfig{ID: m.Volume, Bucket: wanBucket{bucket}})
			benchOK(b, err)
			run(b, v)
		})
	}
}

// wanBucket delays each request by a round trip, and transfers 90 MB/s per request.
type wanBucket struct{ objectstore.Bucket }

func wanDelay(bytes int) { time.Sleep(roundTrip + time.Duration(bytes)*time.Second/90e6) }

func (w wanBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	wanDelay(len(body))
	return w.Bucket.PutIfAbsent(ctx, key, body)
}

func (w wanBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := w.Bucket.Get(ctx, key, limit)
	wanDelay(len(body))
	return body, err
}

func (w wanBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	wanDelay(len(into))
	return w.Bucket.GetRange(ctx, key, off, into)
}

func (w wanBucket) Head(ctx context.Context, key string) (objectstore.Info, error) {
	wanDelay(0)
	return w.Bucket.Head(ctx, key)
}

func (w wanBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	wanDelay(0)
	return w.Bucket.List(ctx, prefix, after, limit)
}

func benchOK(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// scatteredVolume stores the checkpoint of a 1 TiB volume after random 4 KiB writes. Its objects
// are placeholders, since a restore reads no payload.
func scatteredVolume(b *testing.B, extents uint64) (objectstore.Bucket, *volumelog.Manifest) {
	const size, perObject = 1 << 40, 2048
	bucket := objectstore.NewMem()
	w, _, err := volumelog.Attach(b.Context(), bucket, uuid.New(), volumelog.Want{
		Epoch: 1, Generation: 1, Writer: volumelog.NewIdentity(testNode),
		Attributes: volumelog.Attributes{Name: "bench", SizeBytes: size, BlockSize: blockBytes},
	}, volumelog.Replay{})
	benchOK(b, err)
	var object volumelog.Builder
	for i := range extents / perObject {
		h := w.Header(i + 1)
		h.FirstLSN, h.LastLSN = i*perObject+1, (i+1)*perObject
		benchOK(b, object.Reset(1, sectorBytes))
		benchOK(b, object.AppendData(h.LastLSN, 0, make([]byte, sectorBytes)))
		body, err := object.Finish(&h)
		benchOK(b, err)
		benchOK(b, w.Put(b.Context(), h.Seq, body))
	}
	var c volumelog.Checkpoint
	c.Position, c.LSN, c.Time = w.Stored()
	r, stride := rand.New(rand.NewPCG(1, 1)), size/blockBytes/extents
	m, err := w.WriteMap(b.Context(), c, func(yield func(volumelog.Entry, error) bool) {
		for i := range extents {
			write := r.Uint64N(extents)
			if !yield(volumelog.Entry{
				Kind: volumelog.ExtentData, LSN: write + 1, Offset: (i*stride + r.Uint64N(stride)) * blockBytes, Length: blockBytes,
				Location: volumelog.Location{Epoch: 1, Seq: write/perObject + 1, HeaderBlocks: 17}.Add(write % perObject * blockBytes),
			}, nil) {
				return
			}
		}
	}, volumelog.MapOptions{})
	benchOK(b, err)
	return bucket, m
}
