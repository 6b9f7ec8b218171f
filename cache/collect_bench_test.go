package cache

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// overwrite writes n incompressible 4 KiB blocks from 16 goroutines; block chooses the i-th address.
func overwrite(b *testing.B, v *Volume, n int64, block func(i int64) int64) {
	const writers = 16
	var running sync.WaitGroup
	for first := range int64(writers) {
		running.Go(func() {
			data := make([]byte, 4096)
			var seed [32]byte
			binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
			noise := rand.NewChaCha8(seed)
			for i := first; i < n; i += writers {
				_, _ = noise.Read(data) // never fails
				if err := writeBlock(b.Context(), v, block(i)*4096, data); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
}

func inOrder(i int64) int64 { return i }

// BenchmarkWriteAmplification reports uploaded bytes per written byte in the steady state, headers
// and checkpoints included, and the mean ratio of the live objects' size to the live data. The
// volume fills 128 objects. It runs the automatic cycles in step with the writes, so that the
// result does not depend on the machine.
func BenchmarkWriteAmplification(b *testing.B) {
	const size, blocks, cycles = 64 << 20, 64 << 20 / 4096, 12 * busyFraction
	for name, block := range map[string]func(int64) int64{
		"uniform": func(int64) int64 { return rand.Int64N(blocks) },
		"90-10": func(int64) int64 {
			if rand.IntN(10) > 0 {
				return rand.Int64N(blocks / 10)
			}
			return blocks/10 + rand.Int64N(blocks-blocks/10)
		},
	} {
		b.Run(name, func(b *testing.B) {
			v := benchVolume(b, Memory, size, objectstore.NewMem(), func(o *Options) { onDemand(o); o.MaxObjectBytes = size / 128 })
			overwrite(b, v, blocks, inOrder)
			run := func() (space float64) {
				for range cycles {
					overwrite(b, v, blocks/busyFraction, block)
					for _, kind := range []cycleKind{cycleDelete, cycleBusy} { // measures before and after
						err := v.inCollector(b.Context(), func(ctx context.Context) error {
							return v.collection.current.runCycle(ctx, &cycle{kind: kind})
						})
						if err != nil {
							b.Fatal(err)
						}
						space += float64(v.Status().ObjectBytes) / size / (2 * cycles)
					}
				}
				return space
			}
			run()
			for b.Loop() {
				before := v.BucketUsage()
				b.ReportMetric(run(), "space")
				after := v.BucketUsage()
				uploaded, checkpoints := float64(after.UploadedBytes-before.UploadedBytes), float64(after.CheckpointBytes-before.CheckpointBytes)
				b.ReportMetric(uploaded/(cycles*size/busyFraction), "amplification")
				b.ReportMetric(100*checkpoints/(uploaded-checkpoints), "checkpoint-%")
			}
		})
	}
}

type slowPuts struct{ objectstore.Bucket }

func (b slowPuts) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	time.Sleep(roundTrip)
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// BenchmarkWritesDuringCollection compares sustained random 4 KiB writes at ack=local with and
// without collection, alternately. The bucket is in memory; data requests take 30 ms.
func BenchmarkWritesDuringCollection(b *testing.B) {
	const size, blocks = 256 << 20, 256 << 20 / 4096
	random := func(int64) int64 { return rand.Int64N(blocks) }
	var without float64
	for _, mode := range []string{"off", "on", "off", "on"} {
		b.Run(mode, func(b *testing.B) {
			v := benchVolume(b, Local, size, slowPuts{&distantBucket{Bucket: objectstore.NewMem()}}, func(o *Options) {
				o.FormatLevel, o.ReadCacheBytes = volumelog.Format3, 2*size
				o.Collection = CollectionOptions{Manual: mode == "off", Grace: NoGrace}
			})
			overwrite(b, v, blocks, inOrder)
			overwrite(b, v, blocks, random)
			for b.Loop() {
				overwrite(b, v, 5*blocks, random)
			}
			iops := float64(b.N) * 5 * blocks / b.Elapsed().Seconds()
			if b.ReportMetric(iops, "IOPS"); mode == "off" {
				without = iops
				return
			}
			b.ReportMetric(iops/without, "ratio")
			b.ReportMetric(float64(v.BucketUsage().RelocatedBytes>>20), "relocated-MiB")
			b.ReportMetric(float64(v.Status().ObjectBytes)/size, "space")
		})
	}
}
