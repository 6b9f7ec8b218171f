package cache

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Comparison relates this node's history of a volume to that in a bucket.
type Comparison struct {
	Restored bool // another site has taken the volume over in that bucket
	// Diverged reports that this node has changes which that site lacks. It is also set if the two
	// histories have no known common point.
	Diverged bool
}

// Compare reads the bucket, which may be a mirror of the volume's own. The volume must be served
// or fenced, and take no writes meanwhile.
func (v *Volume) Compare(ctx context.Context, b objectstore.Bucket) (Comparison, error) {
	if err := v.serving(); err != nil && !v.env.In(work.Fenced) {
		return Comparison{}, err
	}
	epoch, wrote := v.tier.LastWriter()
	fork, err := volumelog.ReadFork(ctx, b, v.id, epoch, v.ownership().Generation)
	if err != nil {
		return Comparison{}, err
	}
	var last uint64
	for _, p := range v.destage.Records() { // before the map, into which they move
		if p.IsWrite() {
			last = p.LSN
		}
	}
	if !wrote(fork.Writer) {
		return Comparison{Restored: fork.Restored || fork.Writer != volumelog.Identity{}, Diverged: true}, nil
	}
	return Comparison{fork.Restored, max(last, v.home.At().LSN) > fork.LSN}, nil
}

// SetAside fences the volume, and copies its dirty writes to a directory under superseded/ in the
// engine's directory. It returns that directory, or "" if there are none.
func (v *Volume) SetAside(ctx context.Context) (dir string, err error) {
	v.stop(StateFenced, fmt.Errorf("%w: another site continues the volume", ErrFenced))
	recs := v.destage.Records()
	if !slices.ContainsFunc(recs, func(p destage.Record) bool { return p.IsWrite() }) {
		return "", nil
	}
	dir = v.e.asideDir(v.id, &replayed{generation: v.ownership().Generation, last: LSN(recs[len(recs)-1].LSN)})
	if err := v.e.exportRecords(ctx, dir, recs); err != nil {
		return "", fmt.Errorf("cannot save the writes that were not uploaded in %s: %w", dir, err)
	}
	fs := v.e.opt.FS // the caller drops the journal's copy next
	return dir, errors.Join(fs.SyncDir(dir), fs.SyncDir(filepath.Dir(dir)), fs.SyncDir(v.e.opt.Dir))
}
