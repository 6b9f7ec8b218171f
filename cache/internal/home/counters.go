package home

import (
	"context"
	"sync/atomic"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Counters count a volume's traffic since it was opened.
type Counters struct {
	Uploaded, Relocated, Checkpoints, Deleted atomic.Int64 // bytes
	Downloaded                                atomic.Int64 // bytes
	Churn                                     atomic.Int64 // bytes that uploaded writes may have turned into garbage
	Get, Put, Head, List, Delete              atomic.Int64 // requests
}

// Freed returns the bytes that the volume has deleted, less those that it has uploaded.
func (c *Counters) Freed() int64 { return c.Deleted.Load() - c.Uploaded.Load() }

// count notes an object that this node has added to the log.
func (c *Counters) count(o Object) {
	c.Uploaded.Add(o.Header.ObjectBytes())
	if o.Header.Sources != nil {
		c.Relocated.Add(o.Header.ObjectBytes())
	}
}

// CountChurn notes an object that has entered the home map. A cycle would not see it earlier.
func (c *Counters) CountChurn(o Object) {
	if o.Header.Sources == nil && len(o.Extents) > 0 {
		churn := int64(volumelog.HeaderBlock)
		for _, x := range o.Extents {
			churn += int64(x.Sectors) * sectorBytes
		}
		c.Churn.Add(churn)
	}
}

// meteredBucket counts a volume's requests.
type meteredBucket struct {
	objectstore.Bucket
	counters *Counters
}

// PutIfAbsent implements objectstore.Bucket.
func (b meteredBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.counters.Put.Add(1)
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// Get implements objectstore.Bucket.
func (b meteredBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b.counters.Get.Add(1)
	body, err := b.Bucket.Get(ctx, key, limit)
	b.counters.Downloaded.Add(int64(len(body)))
	return body, err
}

// GetRange implements objectstore.Bucket.
func (b meteredBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	b.counters.Get.Add(1)
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	b.counters.Downloaded.Add(int64(n))
	return n, err
}

// Head implements objectstore.Bucket.
func (b meteredBucket) Head(ctx context.Context, key string) (objectstore.Info, error) {
	b.counters.Head.Add(1)
	return b.Bucket.Head(ctx, key)
}

// List implements objectstore.Bucket.
func (b meteredBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	b.counters.List.Add(1)
	return b.Bucket.List(ctx, prefix, after, limit)
}

// Delete implements objectstore.Bucket.
func (b meteredBucket) Delete(ctx context.Context, keys ...string) error {
	b.counters.Delete.Add(1)
	return b.Bucket.Delete(ctx, keys...)
}
