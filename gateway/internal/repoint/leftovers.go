package repoint

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// This file handles the volumes that a move leaves in the old bucket: first imports and purges.

// abandonTimeout bounds the deletion of the imports of a lost bucket.
const abandonTimeout = 30 * time.Second

func (s *Service) leftoversIn(bucket string) []catalog.Volume {
	return slices.DeleteFunc(slices.Clone(s.Catalog.State().Volumes), func(v catalog.Volume) bool { return v.Bucket != bucket || !rules.IsLeftover(&v) })
}

// describeLeftovers returns a warning for each volume that stays in the old bucket.
func (s *Service) describeLeftovers(ctx context.Context, r api.RepointBucket) (warnings []string) {
	for _, v := range s.leftoversIn(r.From) {
		text := fmt.Sprintf("volume %s is still being purged from the old bucket: keep that bucket until the volume is gone; %s", v.Name, rules.LostBucketAdvice(v.Name))
		if v.Deleting == nil {
			text = fmt.Sprintf("volume %s stays in the old bucket, because its import is unfinished: finish the import and repeat this command, or delete the volume; %s%s",
				v.Name, rules.LostBucketAdvice(v.Name), s.purgeAdvice(ctx, r.To, v))
		}
		warnings = append(warnings, text)
	}
	return warnings
}

// abandonImports deletes the first imports of a lost bucket, which can neither finish nor resume.
// It returns a warning for each. One that cannot be deleted remains a leftover.
func (s *Service) abandonImports(ctx context.Context, r api.RepointBucket) []string {
	imports := slices.DeleteFunc(s.leftoversIn(r.From), func(v catalog.Volume) bool { return !v.InFirstImport() })
	warnings := make([]string, len(imports))
	fleet.ForAll(imports, parallelVolumes, func(i int, v catalog.Volume) {
		if s.abandon(ctx, v) {
			warnings[i] = fmt.Sprintf("the unfinished import of volume %s was abandoned with the old bucket: import it again%s", v.Name, s.purgeAdvice(ctx, r.To, v))
		}
	})
	return slices.DeleteFunc(warnings, func(text string) bool { return text == "" })
}

// abandon reports whether the volume is gone. It marks the purge first, so that an import which has
// just finished is kept.
func (s *Service) abandon(ctx context.Context, v catalog.Volume) bool {
	if _, err := s.Catalog.Update(func(state *catalog.State) error {
		entry := state.VolumeByID(v.ID)
		if entry == nil || !entry.InFirstImport() || entry.Bucket != v.Bucket {
			return errChanged
		}
		entry.Deleting = &catalog.Deletion{Purge: true}
		return nil
	}); err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, abandonTimeout)
	defer cancel()
	_ = s.Fleet.AtOwner(ctx, v.ID, fleet.Repeatable, func(ctx context.Context, n fleet.Node) error { // the catalogue has the outcome
		return n.DeleteVolume(ctx, v.ID.String(), api.DeleteVolume{Lost: true})
	})
	return catalog.Refresh(s.Catalog) == nil && new(s.Catalog.State()).VolumeByID(v.ID) == nil
}

// purgeAdvice says how to delete what the new bucket has of an import, unless it has nothing.
func (s *Service) purgeAdvice(ctx context.Context, url string, v catalog.Volume) string {
	if b, err := s.Routes.Open(ctx, url); err == nil {
		if found, err := volumelog.Exists(ctx, b, v.ID); err == nil && !found {
			return ""
		}
	}
	return fmt.Sprintf("; once the volume is deleted, remove its part in the new bucket: isergate bucket purge %s %s --force", buckets.Quote(url), v.ID)
}
