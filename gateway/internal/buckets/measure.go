package buckets

import (
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
)

const (
	month = 30 * day
	// pageTimeout bounds one page of a listing, with its retries.
	pageTimeout = time.Minute
	// versionEntryBytes estimates the XML of a version or a delete marker, with its key.
	versionEntryBytes = 400
)

// Measurement is what a bucket holds.
type Measurement struct {
	Bytes     map[string]int64 // of current objects, by volume
	Entries   int64            // of all listings
	Retention *api.BucketRetention
}

// Measure lists a bucket, and its versions if it keeps any and allows that. extend is bucket.extend_locks,
// and volumeOf names the volume for which a key counts.
func Measure(ctx context.Context, b objectstore.Bucket, extend bool, volumeOf func(key string) string) (Measurement, error) {
	ctx, clock := siteclock.OfStore(ctx)
	m := Measurement{Bytes: map[string]int64{}}
	settings, known := readSettings(ctx, b)
	period, locks := periodOf(settings), map[string]api.LockRequests{}
	count := func(o objectstore.Info) {
		id := volumeOf(o.Key)
		m.Bytes[id] += o.Size
		m.Entries++
		if period == 0 {
			return
		}
		n, passes := locks[id], float64(month)/float64(period.betweenPasses())
		if n.Listed += passes; extend {
			n.Read += passes
			n.Extended += period.monthlyExtensions(clock.Now().Sub(o.Modified))
		}
		locks[id] = n
	}
	err := objectstore.Walk(ctx, b, "", objectstore.StandardRetries(), func(page []objectstore.Info) error {
		for _, o := range page {
			count(o)
		}
		return nil
	})
	if err != nil {
		return Measurement{Entries: m.Entries}, err
	}
	if known && !settings.Versioned {
		return m, nil
	}
	m.Retention = &api.BucketRetention{Locks: locks}
	if settings.VersionDays > 0 {
		m.Retention.Days = max(settings.VersionDays, settings.LockDays)
	}
	m.addVersions(ctx, b, volumeOf)
	return m, nil
}

// readSettings also reports whether it has learnt if the bucket is versioned.
func readSettings(ctx context.Context, b objectstore.Bucket) (objectstore.Retention, bool) {
	locker, ok := objectstore.LockerOf(b)
	if !ok {
		return objectstore.Retention{}, true
	}
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	r, err := locker.Retention(ctx)
	return r, err == nil && !slices.Contains(r.Unreadable, "versioning")
}

// addVersions sets Retention.Bytes, unless the listing fails. The estimate then says so.
func (m *Measurement) addVersions(ctx context.Context, b objectstore.Bucket, volumeOf func(key string) string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(pageTimeout, cancel)
	defer stalled.Stop()
	bytes := map[string]int64{}
	err := objectstore.ListNoncurrent(ctx, b, func(noncurrent []objectstore.Info, entries int) {
		stalled.Reset(pageTimeout)
		meter.Note(ctx, b, "", meter.Counts{List: 1, ListedBytes: int64(entries) * versionEntryBytes})
		m.Entries += int64(entries)
		for _, o := range noncurrent {
			bytes[volumeOf(o.Key)] += o.Size
		}
	})
	if err == nil {
		m.Retention.Bytes = bytes
	}
}

// monthlyExtensions returns the rate at which passes extend the locks of objects of some age. Many objects
// live to see only the first extension, so that one is not averaged with the others.
func (p lockPeriod) monthlyExtensions(age time.Duration) float64 {
	pass, first := p.betweenPasses(), time.Duration(p)/4
	every := (first + day/2).Truncate(pass) + pass // an extension lasts until midnight
	switch {
	case age >= first+(pass+every)/2:
		return float64(month) / float64(every)
	case age >= first && age < first+pass:
		return float64(month) / float64(pass)
	}
	return 0
}
