package volumelog

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// scanParallel is how many volumes Scan inspects at a time.
const scanParallel = 16

// Scan is List without verification, for several volumes at a time. Once it knows how many there
// are, it calls progress, if set, before the first and after each. The calls do not overlap.
func Scan(ctx context.Context, b objectstore.Bucket, progress func(done, total int)) ([]VolumeInfo, error) {
	return scanVolumes(ctx, b, func(uuid.UUID) bool { return false }, progress)
}

// ScanExcept is Scan without the volumes that skip accepts. Each of those costs one request.
func ScanExcept(ctx context.Context, b objectstore.Bucket, skip func(uuid.UUID) bool) ([]VolumeInfo, error) {
	return scanVolumes(ctx, b, skip, nil)
}

func scanVolumes(ctx context.Context, b objectstore.Bucket, skip func(uuid.UUID) bool, progress func(done, total int)) ([]VolumeInfo, error) {
	const digits = "0123456789abcdef"
	var parts [len(digits)][]uuid.UUID
	group, listing := errgroup.WithContext(ctx)
	for i := range parts { // each volume costs a request, which names the next
		group.Go(func() (err error) {
			parts[i], err = listVolumesUnder(listing, b, format.VolumesPrefix+digits[i:i+1])
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(slices.Concat(parts[:]...), skip)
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
