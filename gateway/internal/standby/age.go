package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Age is what a volume tells about the disks from which the site has started.
type Age int

// The ages.
const (
	AgeUnknown   Age = iota // its owner cannot compare it yet
	AgeOlder                // a bucket has a history that the disks lack
	AgePlausible            // nothing in the destination says so, but its own bucket may yet
	AgeCurrent              // its own bucket has accepted its log
)

const (
	openingWait  = 5 * time.Second // within one round, for volumes that are being opened
	unservedWait = 3 * time.Minute // until the other volumes decide without them
)

var (
	errOlder      = errors.New("this site's disks are older than the bucket, so the stored configuration is kept")
	errUncompared = errors.New("this site's disks may be older than the bucket, so the stored configuration is kept")
)

// ageGuard keeps a catalogue that comes from a backup out of the buckets (SB11).
type ageGuard struct {
	mu      sync.Mutex // guards all fields
	proved  bool       // final: the catalogue cannot be set back while this process runs
	current map[uuid.UUID]bool
	older   error     // the last such finding
	partial time.Time // since when only some volumes can be compared
}

// admit returns nil if the site may replace its configuration in a bucket.
func (g *ageGuard) admit(ctx context.Context, source Source, d Destination) error {
	for end := time.Now().Add(openingWait); ; {
		err := g.ask(ctx, source, d)
		if !errors.Is(err, errUncompared) || time.Now().After(end) || backoff.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

func (g *ageGuard) ask(ctx context.Context, source Source, d Destination) error {
	all := source.State().Volumes
	g.mu.Lock()
	if g.proved {
		g.mu.Unlock()
		return nil
	}
	all = slices.DeleteFunc(slices.Clone(all), func(v catalog.Volume) bool { return v.Deleting != nil })
	ages := make([]Age, len(all))
	for i := range all {
		if g.current[all[i].ID] {
			ages[i] = AgeCurrent
		}
	}
	g.mu.Unlock()
	fleet.ForAll(all, parallelReads, func(i int, v catalog.Volume) {
		if ages[i] != AgeCurrent {
			ages[i] = source.Age(ctx, d, v.ID)
		}
	})
	return g.decide(all, ages)
}

func (g *ageGuard) decide(all []catalog.Volume, ages []Age) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(all) == 0 { // as between the deletion of an older volume and its restore
		return g.older
	}
	g.current = map[uuid.UUID]bool{}
	for i, age := range ages {
		if age == AgeCurrent {
			g.current[all[i].ID] = true
		}
	}
	if i := slices.Index(ages, AgeOlder); i >= 0 {
		g.older = fmt.Errorf("%w: rebuild the site, or continue volume %s from the bucket", errOlder, all[i].Name)
		return g.older
	}
	if i := slices.Index(ages, AgeUnknown); i >= 0 {
		if g.partial.IsZero() || slices.Max(ages) == AgeUnknown {
			g.partial = time.Now()
		}
		if g.older != nil || time.Since(g.partial) < unservedWait {
			return fmt.Errorf("%w until volume %s has been compared with it", errUncompared, all[i].Name)
		}
		return nil
	}
	g.older, g.partial = nil, time.Time{}
	g.proved = g.proved || len(g.current) == len(all)
	return nil
}
