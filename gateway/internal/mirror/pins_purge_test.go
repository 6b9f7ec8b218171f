package mirror

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// withoutTombstones stops a purge after it has closed the volume's log.
type withoutTombstones struct{ objectstore.Bucket }

func (b withoutTombstones) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.HasSuffix(key, "/tombstone") {
		return objectstore.ErrDenied
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// The source has restored the clone itself, so the fences of that restore are no sign of another site.
func TestUnfinishedPurgeOfTheSourceBlocksNoCopy(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, c := r.family()
		r.must(r.engine.Forget(r.ctx, c.ID(), nil, false))
		c = r.restoreOn(r.engine, r.set.Tap(r.from), c.ID(), cache.RestoreOptions{})
		r.write(c, 1)
		r.must(r.mirror.Wait(r.ctx, c.ID()))
		r.set.Remove(r.mirror)
		owners, err := volumelog.LastOwners(r.ctx, r.first, c.ID())
		r.must(err)
		r.purge(c)
		pair := volumelog.Pair{From: r.first, To: withoutTombstones{r.second}}
		if err := pair.Purge(r.ctx, c.ID(), owners); !errors.Is(err, objectstore.ErrDenied) {
			t.Fatalf("the purge in the copy was not interrupted: %v", err)
		}
		r.must(v.ReleaseClones(r.ctx))
		r.write(v, 1)
		_, err = volumelog.CatchUp(r.ctx, r.first, r.second, v.ID(), volumelog.Position{})
		r.must(err)
		r.rehearse(v.ID(), cache.RestoreOptions{})
	})
}
