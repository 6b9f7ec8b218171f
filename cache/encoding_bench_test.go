package cache

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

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

// BenchmarkDestageEncoding writes incompressible data until it is in the bucket.
func BenchmarkDestageEncoding(b *testing.B) {
	data := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	run := func(name string, tune func(*Options)) {
		b.Run(name, func(b *testing.B) {
			v := benchVolume(b, Local, 1<<40, wanBucket{shallow{objectstore.NewMem()}}, tune)
			b.SetBytes(int64(len(data)))
			began := cpuTime()
			b.ResetTimer()
			for i := range b.N {
				writeBytes(b, v, int64(i*len(data)), data)
			}
			benchOK(b, v.Wait(b.Context(), Object))
			b.ReportMetric(float64(cpuTime()-began)/float64(b.N), "cpu-ns/op")
		})
	}
	run("plain", nil)
	run("compressed", withFormat3(nil))
	run("encrypted", withFormat3(testRing()))
}

// BenchmarkImageCompression writes the raw disk image BENCH_IMAGE to a volume. It compares the size
// of the bucket with the image's 4 KiB blocks that are not all zeros.
func BenchmarkImageCompression(b *testing.B) {
	if os.Getenv("BENCH_IMAGE") == "" {
		b.Skip("BENCH_IMAGE is not set")
	}
	image, err := os.Open(os.Getenv("BENCH_IMAGE"))
	benchOK(b, err)
	defer image.Close()
	for b.Loop() {
		bucket, buf, used := objectstore.NewMem(), make([]byte, 1<<20), 0
		v := benchVolume(b, Local, 1<<40, bucket, withFormat3(nil))
		for off := int64(0); ; off += int64(len(buf)) {
			clear(buf)
			if n, err := image.ReadAt(buf, off); err != io.EOF {
				benchOK(b, err)
			} else if n == 0 {
				break
			}
			for at := 0; at < len(buf); at += blockBytes {
				if [blockBytes]byte(buf[at:]) != [blockBytes]byte{} {
					used += blockBytes
				}
			}
			writeBytes(b, v, off, buf)
		}
		benchOK(b, v.e.Drain(b.Context()))
		info, err := volumelog.Inspect(b.Context(), bucket, v.id, false)
		benchOK(b, err)
		b.ReportMetric(float64(used)/(1<<20), "used-MiB")
		b.ReportMetric(float64(info.Bytes)/float64(used), "stored/used")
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

// runtimeMemory returns what the Go runtime holds, as its memory limit counts it.
func runtimeMemory() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}

// BenchmarkRestoreLargeMap measures the time until a restored volume is served, and the peak heap
// beside the bucket's, under a heap limit of 384 MiB, which is less than the default.
func BenchmarkRestoreLargeMap(b *testing.B) {
	run := func(name string, extents uint64) {
		b.Run(name, func(b *testing.B) {
			bucket, m := scatteredVolume(b, extents)
			debug.FreeOSMemory()
			base, peak := runtimeMemory(), int64(0)
			defer debug.SetMemoryLimit(debug.SetMemoryLimit(base + 384<<20))
			for b.Loop() {
				b.StopTimer()
				e, err := Open(b.Context(), Options{
					Dir: b.TempDir(), Node: testNode, FormatLevel: volumelog.Format3,
					JournalBytes: 32 << 20, SegmentBytes: 8 << 20, ReadCacheBytes: -1, Logger: slog.New(slog.DiscardHandler),
				})
				benchOK(b, err)
				b.StartTimer()
				done := make(chan error, 1)
				go func() {
					_, _, err := e.Restore(b.Context(), VolumeConfig{ID: m.Volume, Bucket: wanBucket{bucket}})
					done <- err
				}()
				for ; len(done) == 0; time.Sleep(10 * time.Millisecond) {
					peak = max(peak, runtimeMemory()-base)
				}
				b.StopTimer()
				benchOK(b, <-done)
				benchOK(b, e.Close(b.Context()))
				b.StartTimer()
			}
			b.ReportMetric(float64(peak)/(1<<20), "peak-heap-MiB")
			b.ReportMetric(float64(m.Bytes())/float64(extents), "B/extent")
		})
	}
	run("1M", 1<<20)
	run("16M", 16<<20)
}
