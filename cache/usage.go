package cache

import (
	"context"
	"sync/atomic"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// bucketCounters count a volume's traffic since it was opened.
type bucketCounters struct {
	uploaded, relocated, checkpoints, deleted atomic.Int64 // bytes
	churn                                     atomic.Int64 // bytes that uploaded writes may have turned into garbage
	get, put, head, list, remove              atomic.Int64 // requests
}

// count notes an object that this node has added to the log.
func (c *bucketCounters) count(o logged) {
	c.uploaded.Add(o.header.ObjectBytes())
	if o.header.Sources != nil {
		c.relocated.Add(o.header.ObjectBytes())
	}
}

// countChurn notes an object that has entered the home map. A cycle would not see it earlier.
func (c *bucketCounters) countChurn(o logged) {
	if o.header.Sources == nil && len(o.extents) > 0 {
		churn := int64(volumelog.HeaderBlock)
		for _, x := range o.extents {
			churn += int64(x.Sectors) * sectorBytes
		}
		c.churn.Add(churn)
	}
}

// measurement is the result of a survey.
type measurement struct {
	BucketUsage
	uploaded int64 // the counter at that time
}

// BucketUsage returns the volume's use of its bucket. It does no I/O; a dry run of Collect measures
// afresh. A node that does not own the volume has only the counters.
func (v *Volume) BucketUsage() (u BucketUsage) {
	c := &v.home.counters
	if m := v.collection.measured.Load(); m != nil {
		u = m.BucketUsage
		u.StoredBytes += c.uploaded.Load() - m.uploaded
	}
	if err := v.collectable(); err != nil {
		u.Waiting = err.Error()
	} else if err := v.collection.failure.Load(); err != nil {
		u.Waiting = (*err).Error()
	}
	u.UploadedBytes, u.RelocatedBytes = c.uploaded.Load(), c.relocated.Load()
	u.CheckpointBytes, u.DeletedBytes = c.checkpoints.Load(), c.deleted.Load()
	u.Requests = RequestCounts{c.get.Load(), c.put.Load(), c.head.Load(), c.list.Load(), c.remove.Load()}
	return u
}

// meteredBucket counts a volume's requests.
type meteredBucket struct {
	objectstore.Bucket
	counters *bucketCounters
}

// PutIfAbsent implements objectstore.Bucket.
func (b meteredBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.counters.put.Add(1)
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// Get implements objectstore.Bucket.
func (b meteredBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b.counters.get.Add(1)
	return b.Bucket.Get(ctx, key, limit)
}

// GetRange implements objectstore.Bucket.
func (b meteredBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	b.counters.get.Add(1)
	return b.Bucket.GetRange(ctx, key, off, into)
}

// Head implements objectstore.Bucket.
func (b meteredBucket) Head(ctx context.Context, key string) (objectstore.Info, error) {
	b.counters.head.Add(1)
	return b.Bucket.Head(ctx, key)
}

// List implements objectstore.Bucket.
func (b meteredBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	b.counters.list.Add(1)
	return b.Bucket.List(ctx, prefix, after, limit)
}

// Delete implements objectstore.Bucket.
func (b meteredBucket) Delete(ctx context.Context, keys ...string) error {
	b.counters.remove.Add(1)
	return b.Bucket.Delete(ctx, keys...)
}
