package campaign

import (
	"context"
	"time"

	"github.com/isergate/isergate/gateway"
)

// backUp runs "bucket copy", lets the source change and be collected, and interrupts the update of
// the copy. Whether or not it is resumed, the copy joins the buckets that must be restorable.
func (s *site) backUp() bool {
	if !s.sound() {
		return false
	}
	s.barrier()
	to := s.newBucket()
	for complete := s.copyTo(to, s.rng.IntN(3) == 0); !complete; {
		complete = s.copyTo(to, false)
	}
	s.write(3)
	pick(s.sequence, (*site).rotateKey, (*site).takeSnapshot, (*site).deleteSnapshot, (*site).barrier)(s)
	s.write(3)
	s.collect()
	s.write(1)
	s.barrier()
	if !s.copyTo(to, true) && s.rng.IntN(3) == 0 {
		s.copyTo(to, false)
	}
	s.buckets = append(s.buckets, to)
	return true
}

// copyTo runs "bucket copy", and reports whether it finished. With interrupt, it is cancelled after
// a random part of its work.
func (s *site) copyTo(to *bucket, interrupt bool) (complete bool) {
	s.note("bucket copy", to.dir)
	job := &gateway.BucketCopy{From: s.bucket.url(), To: to.url()}
	ctx, cancel := context.WithTimeout(s.Context(), timeout)
	defer cancel()
	if part := s.rng.Float64(); interrupt {
		go func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Microsecond) {
				if done, total := job.Progress(); float64(done) > part*float64(total) {
					cancel()
				}
			}
		}()
	}
	result, err := job.Run(ctx)
	if err != nil && ctx.Err() == context.Canceled {
		s.note("outcome: bucket copy interrupted")
		to.partial, to.keys = true, to.keys.with(s.bucket.keys)
		for name := range s.snapshotContent { // either state of the source may be restored
			if to.snapshots[name] != s.bucket.snapshots[name] {
				to.snapshots[name] = possible
			}
		}
		for _, v := range to.sides {
			v.keys = v.keys.with(s.keys)
		}
		return false
	}
	s.must(err)
	for _, v := range result.Volumes {
		if v.Error != "" {
			s.Fatalf("the copy of an intact bucket failed: %+v", v)
		}
	}
	to.promiseAs(s.bucket)
	return true
}
