package cache

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore"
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

// filledVolume returns a full volume at ack=local that fits into the read cache, and the memory
// behind its bucket, which is 30 ms away.
func filledVolume(b *testing.B, size int64, collection CollectionOptions) (*Volume, objectstore.Bucket) {
	mem := objectstore.NewMem()
	v := benchVolume(b, Local, size, objectstore.WithLimit(&lateBucket{Bucket: mem, rate: requestRate}, 32), func(o *Options) {
		o.FormatLevel, o.ReadCacheBytes, o.Collection = formatLevel4, 2*size, collection
	})
	overwrite(b, v, size/4096, inOrder)
	return v, mem
}

// BenchmarkSustainedOverwrites writes random 4 KiB blocks to 1 GiB for two minutes, with a grace period
// of 5 s: at the top speed of iSCSI, or of the engine. It reports the size of the bucket relative to
// the volume, and how much of that the grace period alone accounts for. It needs 10 GiB of memory.
func BenchmarkSustainedOverwrites(b *testing.B) {
	const size, blocks, step, grace = 1 << 30, 1 << 30 / 4096, 1024, 5 * time.Second
	for name, perWrite := range map[string]time.Duration{"25000-IOPS": time.Second / 25000, "unlimited": 0} {
		b.Run(name, func(b *testing.B) {
			v, mem := filledVolume(b, size, CollectionOptions{Grace: grace})
			before := v.BucketUsage().UploadedBytes
			var writes, sum, peak float64
			for b.Loop() {
				for began, n := time.Now(), time.Duration(1); time.Since(began) < 2*time.Minute; n++ {
					overwrite(b, v, step, func(int64) int64 { return rand.Int64N(blocks) })
					space := float64(storedBytes(b, mem)) / size
					writes, sum, peak = writes+step, sum+space*step, max(peak, space)
					time.Sleep(time.Until(began.Add(n * step * perWrite)))
				}
			}
			uploaded := float64(v.BucketUsage().UploadedBytes - before)
			b.ReportMetric(writes/b.Elapsed().Seconds(), "IOPS")
			b.ReportMetric(sum/writes, "mean-space")
			b.ReportMetric(peak, "peak-space")
			b.ReportMetric(uploaded/size*grace.Seconds()/b.Elapsed().Seconds(), "grace-space")
			b.ReportMetric(uploaded/(writes*4096), "amplification")
		})
	}
}

// BenchmarkWritesDuringCollection compares sustained random 4 KiB writes with and without
// collection, alternately.
func BenchmarkWritesDuringCollection(b *testing.B) {
	const size, blocks = 256 << 20, 256 << 20 / 4096
	random := func(int64) int64 { return rand.Int64N(blocks) }
	var without float64
	for _, mode := range []string{"off", "on", "off", "on"} {
		b.Run(mode, func(b *testing.B) {
			v, _ := filledVolume(b, size, CollectionOptions{Manual: mode == "off", Grace: NoGrace})
			overwrite(b, v, blocks, random)
			cpu := cpuTime()
			for b.Loop() {
				overwrite(b, v, 5*blocks, random)
			}
			b.ReportMetric(float64(cpuTime()-cpu)/float64(b.N*5*blocks), "cpu-ns/write")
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
