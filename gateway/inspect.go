package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ReadSoFar counts what was read of a bucket.
type ReadSoFar struct {
	Reads, Bytes atomic.Int64
}

// counted is a bucket that counts what is read of it.
type counted struct {
	objectstore.Bucket
	read *ReadSoFar
}

// Get implements objectstore.Bucket.
func (c counted) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := c.Bucket.Get(ctx, key, limit)
	c.add(len(body), err)
	return body, err
}

// GetRange implements objectstore.Bucket.
func (c counted) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := c.Bucket.GetRange(ctx, key, off, into)
	c.add(n, err)
	return n, err
}

func (c counted) add(n int, err error) {
	if err == nil {
		c.read.Reads.Add(1)
		c.read.Bytes.Add(int64(n))
	}
}

// openExisting opens a bucket for a command that runs without a gateway.
func openExisting(ctx context.Context, url string, o objectstore.Options) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	if err := buckets.CheckExists(location); err != nil {
		return nil, err
	}
	raw, err := objectstore.Open(ctx, url, o)
	if err != nil {
		return nil, api.Errorf(api.CodeUnavailable, "bucket %s cannot be used: %w", location, buckets.Advised(err))
	}
	if err := buckets.CheckLayout(ctx, raw); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return raw, nil
}

// openAt is openExisting for a bucket as it was at a time, or as it is if that is zero.
func openAt(ctx context.Context, url string, at time.Time) (objectstore.Bucket, error) {
	b, err := openExisting(ctx, url, objectstore.Options{})
	if err != nil || at.IsZero() {
		return b, err
	}
	past, err := objectstore.AsOf(ctx, b, at)
	if err == nil {
		return past, nil
	}
	_ = b.Close() // it was only read
	code := api.CodeUnavailable
	if errors.Is(err, objectstore.ErrNotVersioned) || errors.Is(err, objectstore.ErrBeyondReach) {
		code = api.CodeConflict
	}
	return nil, api.Errorf(code, "cannot read %s as of %s: %w", api.ReadableURLs(b.URL()), at.Format(time.RFC3339), err)
}

// InspectBucket describes the volumes of a bucket from what is in it, and changes nothing. With
// verify it reads every object whole and checks every checksum. What it reads is counted in read as it goes.
func InspectBucket(ctx context.Context, url string, verify bool, read *ReadSoFar) ([]api.BucketVolume, error) {
	return InspectBucketWithKeys(ctx, url, verify, read, config.Encryption{})
}

// InspectBucketWithKeys is InspectBucket that also authenticates the volumes whose master key it gets.
func InspectBucketWithKeys(ctx context.Context, url string, verify bool, read *ReadSoFar, source config.Encryption) ([]api.BucketVolume, error) {
	return InspectBucketAt(ctx, url, time.Time{}, verify, read, source)
}

// InspectBucketAt is InspectBucketWithKeys for a versioned bucket as it was at a time. The zero time
// means the present.
func InspectBucketAt(ctx context.Context, url string, at time.Time, verify bool, read *ReadSoFar, source config.Encryption) ([]api.BucketVolume, error) {
	keys, err := masterkey.Read(ctx, source)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	raw, err := openAt(ctx, url, at)
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	list, err := volumelog.ListWith(ctx, counted{raw, read}, verify, volumelog.NewKeyRing(keys...))
	if err == nil {
		list, err = volumelog.WithUncopied(ctx, raw, list)
	}
	if err != nil {
		return nil, api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
	}
	var names catalog.State
	for _, v := range list {
		names.Volumes = append(names.Volumes, catalog.Volume{ID: v.ID, Name: v.Name})
	}
	out := []api.BucketVolume{}
	for _, v := range list {
		b := api.BucketVolume{
			Name: v.Name, UUID: v.ID.String(), SizeBytes: int64(v.SizeBytes), BlockSize: int32(v.BlockSize), Epoch: v.Epoch,
			Generation: v.Generation, LSN: v.LSN, Objects: v.Objects, Bytes: v.Bytes, Unreachable: v.Unreachable, Damaged: []string{},
			Format: v.Format, Encrypted: v.Encrypted, MasterKey: v.MasterKey, Authenticated: v.Authenticated, CorruptGarbage: v.CorruptGarbage,
		}
		if !v.Time.IsZero() {
			at := v.Time.UTC()
			b.Time = &at
		}
		if !v.Checkpoint.IsZero() {
			b.Checkpoint = v.Checkpoint.String()
		}
		for _, d := range v.Damaged {
			b.Damaged = append(b.Damaged, fmt.Sprintf("%s: %v", d.Key, d.Err))
		}
		if v.Cut.Objects > 0 {
			b.CutAt, b.BeyondCut = volumelog.LogKey(v.ID, v.Cut.At), v.Cut.Objects
		}
		if s := v.Settings; s != nil {
			b.Policy = &api.Policy{Ack: s.Ack, Flush: s.Flush, OnUnmet: s.OnUnmet, RecoveryPointSeconds: s.RecoveryPoint.Seconds()}
		}
		b.History = volume.APIHistory(cache.HistoryOf(v.Snapshots, time.Now()), v.Time)
		if len(v.Snapshots.Visible()) > 0 { // their NAAs depend on the volume's identity
			disk, err := volumelog.ReadDisk(ctx, raw, v.ID)
			names.VolumeByID(v.ID).Identity, v.Err = disk.Identity, cmp.Or(v.Err, err)
		}
		for _, s := range v.Snapshots.Visible() {
			b.Snapshots = append(b.Snapshots, volume.APISnapshot(&names, names.VolumeByID(v.ID), cache.Snapshot{Snapshot: s, Level: cache.Object}))
		}
		if parent, needed := v.Snapshots.Origin(); needed {
			b.Origin = volume.APIOrigin(&names, parent)
		}
		if b.Holds = holdsOf(v.Snapshots); v.Err != nil {
			b.Error = v.Err.Error()
		}
		for _, o := range v.Obstacles {
			b.Obstacles = append(b.Obstacles, buckets.Refusal(v.ID, o).Error())
			if errors.Is(o, volumelog.ErrCopyUnfinished) {
				b.Error = buckets.ErrIncompleteCopy.Error()
			}
		}
		if len(v.Obstacles) == 1 && errors.Is(v.Obstacles[0], volumelog.ErrImportUnfinished) {
			b.Importing = v.LSN == 0 || importpass.NeverWhole(volumelog.Disk{Incomplete: true}, v.Snapshots)
		}
		out = append(out, b)
	}
	if out, err = markDeleted(ctx, raw, out); err != nil {
		return nil, api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
	}
	return out, nil
}

func holdsOf(t *volumelog.SnapshotTable) (names []string) {
	if t.Value().Holds.Protected {
		names = append(names, "protected")
	}
	if len(t.Retained()) > 0 {
		names = append(names, "retained_snapshots")
	}
	if t.Value().Holds.Trashed() {
		names = append(names, "purge_after")
	}
	return names
}

// markDeleted marks the deleted volumes, and adds those whose purge is unfinished.
func markDeleted(ctx context.Context, b objectstore.Bucket, volumes []api.BucketVolume) ([]api.BucketVolume, error) {
	ids, err := volumelog.ListIDs(ctx, b)
	if err != nil {
		return nil, err
	}
	listed := map[string]*api.BucketVolume{}
	for i := range volumes {
		listed[volumes[i].UUID] = &volumes[i]
	}
	purged := make([]*volumelog.Remains, len(ids))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(16)
	for i, id := range ids {
		reads.Go(func() (err error) {
			v := listed[id.String()]
			if v == nil {
				purged[i], err = volumelog.ReadRemains(ctx, b, id)
				return err
			}
			record, err := volumelog.ReadDeletion(ctx, b, id)
			v.Deleted = record != nil
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	for _, r := range purged {
		if r != nil && r.Unfinished {
			volumes = append(volumes, api.BucketVolume{
				Name: r.Name, UUID: r.ID.String(), SizeBytes: int64(r.SizeBytes), BlockSize: int32(r.BlockSize),
				Objects: r.Objects, Bytes: r.Bytes, Damaged: []string{}, Purging: true,
			})
		}
	}
	return volumes, nil
}
