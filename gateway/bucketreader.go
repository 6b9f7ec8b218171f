package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/extract"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// BucketReader reads disks straight from a bucket or a mirror. It needs no gateway and only read
// access, and the bucket's site may keep running.
type BucketReader struct {
	// Read counts the downloads.
	Read ReadSoFar

	bucket objectstore.Bucket
	ring   *volumelog.KeyRing
}

// OpenBucketReader reads the master keys and opens a bucket. The caller closes the reader.
func OpenBucketReader(ctx context.Context, url string, source config.Encryption) (*BucketReader, error) {
	keys, err := masterkey.Read(ctx, source)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	b, err := openExisting(ctx, url, objectstore.Options{})
	if err != nil {
		return nil, err
	}
	return &BucketReader{bucket: b, ring: volumelog.NewKeyRing(keys...)}, nil
}

// Close closes the bucket.
func (r *BucketReader) Close() error { return r.bucket.Close() }

// StoredState selects a state of a volume. Without a snapshot or a time it is the latest.
type StoredState struct {
	Volume, Snapshot string // names or UUIDs
	// At is a time in the volume's history. If that lacks it, or with a snapshot, a versioned bucket is
	// read as it was at that time.
	At time.Time
	// Since is an earlier snapshot, whose content the receiver has.
	Since string
}

// StoredDisk is a state of a volume. Read either its Changes or its Source, once.
type StoredDisk struct {
	// Changes lead to the disk from an empty one, or from Since. If collection overtakes them, they
	// lead to a later state that the request also selects.
	Changes diskimage.Changes
	Source  diskimage.Source
	// Progress returns the bytes of data read and planned. Any goroutine may call it.
	Progress func() (done, total int64)

	Volume, VolumeUUID string
	Snapshot, Since    api.Snapshot // zero unless requested
	Time               time.Time    // of the state's last record
	FromVersions       bool         // the bucket was read as it was
	Hole               string       // the key of an absent object that later ones follow
}

// Export calls write with a disk, and again if the volume is resized meanwhile. It returns the state
// that was written.
func (r *BucketReader) Export(ctx context.Context, s StoredState, write func(StoredDisk) error) (StoredDisk, error) {
	for {
		out, disk, err := r.open(ctx, s)
		if err != nil {
			return StoredDisk{}, r.explain(s.Volume, err)
		}
		out.Time = disk.Info().Time.UTC()
		if err = write(out); errors.Is(err, extract.ErrResized) {
			continue
		} else if err != nil {
			return StoredDisk{}, explainReading(err)
		}
		info := disk.Info()
		if out.Time = info.Time.UTC(); info.Cut.Objects > 0 {
			out.Hole = volumelog.LogKey(uuid.MustParse(out.VolumeUUID), info.Cut.At)
		}
		return out, nil
	}
}

// open falls back on the bucket's versions for a time that the present bucket cannot supply.
func (r *BucketReader) open(ctx context.Context, s StoredState) (out StoredDisk, disk *extract.Disk, err error) {
	if s.At.After(time.Now().Add(time.Minute)) {
		return out, nil, api.Errorf(api.CodeInvalid, "%s is in the future: leave --at out for the latest state", s.At.Format(time.RFC3339))
	}
	if s.Snapshot == "" || s.At.IsZero() {
		out, disk, err = r.openIn(ctx, r.bucket, s)
		if s.At.IsZero() || !versionsMayHelp(err) {
			return out, disk, err
		}
	}
	past, noVersions := objectstore.AsOf(ctx, r.bucket, s.At)
	switch {
	case noVersions == nil:
		s.At = time.Time{}
		out, disk, err = r.openIn(ctx, past, s)
		out.FromVersions = true
	case err == nil:
		err = api.Errorf(api.CodeConflict, "with a snapshot, --at reads the bucket as it was: %w", noVersions)
	case !errors.Is(noVersions, objectstore.ErrNotVersioned):
		err = fmt.Errorf("%w; the bucket's versions do not help either: %v", err, noVersions)
	}
	return out, disk, err
}

func versionsMayHelp(err error) bool {
	return isAny(err, volumelog.ErrNoHistory, volumelog.ErrNoVolume, volumelog.ErrKeyMissing, objectstore.ErrCorrupt, objectstore.ErrNotFound)
}

func isAny(err error, kinds ...error) bool {
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

func (r *BucketReader) openIn(ctx context.Context, raw objectstore.Bucket, s StoredState) (out StoredDisk, _ *extract.Disk, _ error) {
	b := counted{raw, &r.Read}
	v, err := volumelog.Find(ctx, extract.AsListed(b), s.Volume)
	if err != nil {
		return out, nil, err
	}
	waived := buckets.DiskObstacles
	if s.Snapshot == "" {
		waived = []error{volumelog.ErrDiskUnreadable} // an image has no identity
	}
	if _, err := buckets.CheckBeforeRestore(ctx, extract.AsListed(b), v.ID, waived...); err != nil {
		return out, nil, err
	}
	disk, err := extract.Open(ctx, b, v.ID, r.ring, volumelog.Moment{Snapshot: s.Snapshot, At: s.At})
	if err != nil {
		return out, nil, err
	}
	out = StoredDisk{Source: disk, Progress: disk.Progress, Volume: v.Name, VolumeUUID: v.ID.String()}
	describe := func(s volumelog.Snapshot) api.Snapshot {
		return api.Snapshot{Volume: out.Volume, VolumeUUID: out.VolumeUUID, Name: s.Name, UUID: s.ID.String(), Created: s.Time.UTC(), SizeBytes: s.SizeBytes, LSN: s.LSN}
	}
	if s.Snapshot != "" {
		out.Snapshot = describe(disk.Info().Snapshot)
	}
	if s.Since != "" {
		since, err := disk.Since(ctx, s.Since)
		if err != nil {
			return out, nil, err
		}
		out.Since = describe(since)
		if err := api.CheckSince(out.Snapshot, out.Since); err != nil {
			return out, nil, err
		}
	}
	_, dataBytes := disk.Progress()
	out.Changes = diskimage.Changes{Size: disk.Size(), DataBytes: dataBytes, Each: disk.Copy}
	return out, disk, nil
}

// explain adds the remedy to a failure to open a state of a volume.
func (r *BucketReader) explain(name string, err error) error {
	from := "--from " + buckets.Quote(r.bucket.URL())
	switch {
	case errors.Is(err, volumelog.ErrPurged):
		return api.Errorf(api.CodeNotFound, "%w: try a mirror, or --at on a versioned bucket", err).Because(api.ReasonVolumeNotFound)
	case errors.Is(err, volumelog.ErrNoVolume):
		return api.Errorf(api.CodeNotFound, `%w: check the URL's prefix, and see "isergate volume list %s"`, err, from).Because(api.ReasonVolumeNotFound)
	case errors.Is(err, volumelog.ErrAmbiguous):
		return api.Errorf(api.CodeConflict, `%w: choose a UUID from "isergate volume list %s"`, err, from)
	case errors.Is(err, volumelog.ErrNoSnapshot):
		return api.Errorf(api.CodeNotFound, `%w: see "isergate snapshot list %s %s"`, err, buckets.Quote(name), from).Because(api.ReasonSnapshotNotFound)
	case errors.Is(err, volumelog.ErrNoHistory):
		return api.Errorf(api.CodeConflict, `%w: see "isergate volume history %s %s"`, err, buckets.Quote(name), from).Because(api.ReasonNotInHistory)
	case errors.Is(err, volumelog.ErrKeyMissing):
		return api.Errorf(api.CodeConflict, "%w", err).Because(api.ReasonKeyMissing)
	}
	return explainReading(err)
}

// readFailures are the ways in which a store fails a read. Its advice would not fit any other error,
// such as a wrong argument or a full local disk.
var readFailures = []error{
	objectstore.ErrTransient, objectstore.ErrNotFound, objectstore.ErrNoBucket, objectstore.ErrDenied, objectstore.ErrArchived,
	objectstore.ErrWrongRegion, objectstore.ErrClockSkew, objectstore.ErrUnsupported, objectstore.ErrTooLarge,
}

func explainReading(err error) error {
	switch {
	case errors.Is(err, objectstore.ErrCorrupt):
		return fmt.Errorf("%w: try a mirror, a snapshot or an earlier time", err)
	case isAny(err, readFailures...):
		return buckets.Advised(err)
	}
	return err
}

// Timeline returns the window and the writes of a volume's history, and no cost. The window ends at
// the last upload.
func (r *BucketReader) Timeline(ctx context.Context, name string) (api.Timeline, []api.Snapshot, error) {
	b := counted{r.bucket, &r.Read}
	v, err := volumelog.Find(ctx, extract.AsListed(b), name)
	if err != nil {
		return api.Timeline{}, nil, r.explain(name, err)
	}
	var taken []api.Snapshot
	for _, s := range v.Snapshots.Visible() {
		taken = append(taken, api.Snapshot{Name: s.Name, Created: s.Time.UTC(), Deleted: s.Deleted})
	}
	out := api.Timeline{Volume: v.Name, Window: volume.APIHistory(cache.HistoryOf(v.Snapshots, time.Now()), v.Time), Writes: []api.WriteInterval{}}
	if v.Settings != nil {
		out.GranularitySeconds = v.Settings.RecoveryPoint.Seconds()
	}
	if out.Window.Start.IsZero() {
		return out, taken, explainReading(v.Err)
	}
	log, err := volumelog.ReadHistoryLog(ctx, b, v.ID, v.Snapshots, volumelog.Position{Epoch: v.Epoch + 1})
	out.LogObjects, out.LogBytes, out.Sampled = log.Objects, log.Bytes, log.Sampled
	out.Writes, out.IntervalSeconds = snapshots.WriteIntervals(out.Window, log.Writes)
	return out, taken, explainReading(errors.Join(v.Err, err))
}
