package volumelog

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

const (
	listParallel = 32 // key ranges that a scan lists at a time
	scanParallel = 16 // volumes that it inspects at a time
)

// Scan is List without verification, for several volumes at a time. Once it knows how many there
// are, it calls progress, if set, before the first and after each. The calls do not overlap.
func Scan(ctx context.Context, b objectstore.Bucket, progress func(done, total int)) ([]VolumeInfo, error) {
	return scanVolumes(ctx, b, rangesBetween(nil), skipNone, progress)
}

// ScanExcept is Scan without the volumes that skip accepts. Each of those costs one request.
func ScanExcept(ctx context.Context, b objectstore.Bucket, skip func(uuid.UUID) bool) ([]VolumeInfo, error) {
	return scanVolumes(ctx, b, rangesBetween(nil), skip, nil)
}

// ScanUnknown is ScanExcept for a list of volumes. Their requests need not wait for each other.
func ScanUnknown(ctx context.Context, b objectstore.Bucket, known []uuid.UUID) ([]VolumeInfo, error) {
	return scanVolumes(ctx, b, rangesBetween(known), skipNone, nil)
}

func skipNone(uuid.UUID) bool { return false }

// rangesBetween divides the keys of all but the known volumes by their first digit, and at each known volume.
func rangesBetween(known []uuid.UUID) (all []keyRange) {
	known = slices.Compact(slices.SortedFunc(slices.Values(known), func(x, y uuid.UUID) int { return bytes.Compare(x[:], y[:]) }))
	for i, digit := range "0123456789abcdef" {
		r := keyRange{prefix: format.VolumesPrefix + string(digit)}
		for ; len(known) > 0 && int(known[0][0]>>4) == i; known = known[1:] {
			all = append(all, keyRange{r.prefix, r.after, format.VolumesPrefix + known[0].String()})
			r.after = behindVolume(known[0])
		}
		all = append(all, r)
	}
	return all
}

func scanVolumes(ctx context.Context, b objectstore.Bucket, ranges []keyRange, skip func(uuid.UUID) bool, progress func(done, total int)) ([]VolumeInfo, error) {
	parts := make([][]uuid.UUID, len(ranges))
	group, listing := errgroup.WithContext(ctx)
	group.SetLimit(listParallel)
	for i, r := range ranges { // each volume costs a request, which names the next
		group.Go(func() (err error) {
			parts[i], err = listVolumesIn(listing, b, r)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(slices.Concat(parts...), skip)
	var mu sync.Mutex
	done := 0
	advance := func(by int) {
		mu.Lock()
		defer mu.Unlock()
		if done += by; progress != nil {
			progress(done, len(ids))
		}
	}
	advance(0)
	found := make([]*VolumeInfo, len(ids))
	group, ctx = errgroup.WithContext(ctx)
	group.SetLimit(scanParallel)
	for i, id := range ids {
		group.Go(func() error {
			switch info, err := Inspect(ctx, b, id, false); {
			case err == nil:
				found[i] = &info
			case !errors.Is(err, ErrNoVolume): // purged
				return err
			}
			advance(1)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	var all []VolumeInfo
	for _, info := range found {
		if info != nil {
			all = append(all, *info)
		}
	}
	return all, nil
}

// WithUncopied adds to a list of b's volumes those that a first copy has marked, but not reached.
func WithUncopied(ctx context.Context, b objectstore.Bucket, all []VolumeInfo) ([]VolumeInfo, error) {
	marked, err := IncompleteCopies(ctx, b)
	for _, id := range marked {
		if !slices.ContainsFunc(all, func(v VolumeInfo) bool { return v.ID == id }) {
			all = append(all, VolumeInfo{ID: id, Obstacles: []error{badCopyf("%w", ErrCopyUnfinished)}})
		}
	}
	return all, err
}
