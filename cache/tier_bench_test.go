package cache

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

// cachedVolume returns a volume that was filled, overwritten in random 4 KiB blocks, and destaged.
func cachedVolume(b *testing.B, size, overwrites int64, bucket objectstore.Bucket) *Volume {
	v := benchVolume(b, Memory, size, bucket, func(o *Options) { o.ReadCacheBytes = 4 << 30 })
	var err error
	for off := int64(0); off < size && err == nil; off += 1 << 20 {
		err = tryPut(b.Context(), v, off, 1<<20, 1, false)
	}
	for ; overwrites > 0 && err == nil; overwrites-- {
		err = tryPut(b.Context(), v, rand.Int64N(size/4096)*4096, 4096, 2, false)
	}
	if err == nil {
		err = v.Wait(b.Context(), Object)
	}
	if err != nil {
		b.Fatal(err)
	}
	return v
}

func readAndRelease(b testing.TB, v *Volume, off, n int64) {
	data, err := v.Read(context.Background(), off, n)
	if err != nil {
		b.Fatal(err)
	}
	data.Release()
}

// BenchmarkCacheHit reads a fragmented volume from the cache's disk, through the page cache.
func BenchmarkCacheHit(b *testing.B) {
	const size = 256 << 20
	v := cachedVolume(b, size, size/4096, objectstore.NewMem())
	b.Run("random-4KiB", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			readAndRelease(b, v, rand.Int64N(size/4096)*4096, 4096)
		}
	})
	b.Run("sequential-256KiB", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(256 << 10)
		for off := int64(0); b.Loop(); off += 256 << 10 {
			readAndRelease(b, v, off%size, 256<<10)
		}
	})
	if s := v.CacheStatus(); s.MissBytes != 0 {
		b.Errorf("%+v", s)
	}
}
