package repoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	lastPathFile  = "last-path" // in the data directory: where it was at the last start
	defaultBucket = "bucket"    // likewise
)

// FollowDataDir updates the catalogue after the data directory was moved or copied together with a
// bucket inside it. Call it before volumes are opened. With shared, other nodes may be using the
// bucket, so it is followed only if it has left its old place.
func (s *Service) FollowDataDir(ctx context.Context, dir string, shared bool) error {
	marker := filepath.Join(dir, lastPathFile)
	last, err := os.ReadFile(marker)
	if string(last) == dir || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	moved := map[string]string{}
	for _, v := range s.Catalog.State().Volumes {
		old, err := objectstore.ParseURL(v.Bucket)
		if err != nil || old.Scheme != "file" || moved[v.Bucket] != "" || shared && objectstore.HasBucket(old.Dir) {
			continue
		}
		was := string(last)
		if was == "" {
			was = guessLastPath(ctx, dir, old.Dir, v.ID)
		}
		inside, err := filepath.Rel(was, old.Dir)
		if now := filepath.Join(dir, inside); err == nil && filepath.IsLocal(inside) && objectstore.HasBucket(now) {
			moved[v.Bucket] = objectstore.Location{Scheme: "file", Dir: now}.String()
		}
	}
	for from, to := range moved {
		if _, err := s.Catalog.Update(func(s *catalog.State) error {
			for i := range s.Volumes {
				if s.Volumes[i].Bucket == from {
					s.Volumes[i].Bucket = to
				}
			}
			s.MoveMirrors(from, to)
			return nil
		}); err != nil {
			return fmt.Errorf("cannot record the new path of bucket %s: %w", from, err)
		}
		s.Event("info", "bucket_repointed", uuid.Nil, fmt.Sprintf("the data directory has moved: bucket changed from %s to %s", from, to))
	}
	// Without the marker the next start guesses, so a full disk need not stop this one.
	if os.WriteFile(marker, []byte(dir), 0o600) != nil {
		_ = os.Remove(marker)
	}
	return nil
}

// guessLastPath returns the former path of a data directory that has no marker, or "" if it has not
// moved. The evidence is a volume in its default bucket that is listed in the default bucket of
// another data directory, or of one that is gone.
func guessLastPath(ctx context.Context, dir, listed string, volume uuid.UUID) string {
	was, own := filepath.Dir(listed), filepath.Join(dir, defaultBucket)
	if was == dir || filepath.Base(listed) != defaultBucket || !objectstore.HasBucket(own) {
		return ""
	}
	if _, err := os.Stat(filepath.Join(was, "catalog")); err != nil && objectstore.HasBucket(listed) {
		return ""
	}
	b, err := objectstore.OpenDir(own)
	if err != nil {
		return ""
	}
	defer b.Close()
	if found, _ := volumelog.Exists(ctx, b, volume); !found {
		return ""
	}
	return was
}
