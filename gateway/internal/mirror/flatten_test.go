package mirror

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

type noCheckpoints struct {
	objectstore.Bucket
	on atomic.Bool
}

func (b *noCheckpoints) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if b.on.Load() && strings.Contains(key, "/checkpoint/") {
		return objectstore.ErrTransient
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// Until a checkpoint follows the flatten, a restore begins with the parent's snapshot.
func TestFlattenedCloneWaitsForItsParentUntilACheckpoint(t *testing.T) {
	run(t, nil, func(r *rig) {
		v, cfg := r.create("v"), r.config("clone")
		bucket := &noCheckpoints{Bucket: cfg.Bucket}
		cfg.Bucket = bucket
		_, err := v.CreateSnapshot(r.ctx, "s", cache.SnapshotOptions{})
		r.must(err)
		clone, err := v.Clone(r.ctx, "s", cfg)
		r.must(err)
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		if clone.Flatten(ctx, func(done, total int64) { bucket.on.Store(true) }) == nil {
			t.Fatal("the flatten has finished without a checkpoint")
		}
		if _, needed := clone.Origin(); needed {
			t.Fatal("the flatten is not in the log")
		}
		pair := r.mirror.pair
		pair.To = objectstore.NewMem()
		if _, err := pair.Sync(r.ctx, cfg.ID, 0); !errors.Is(err, volumelog.ErrOutOfTurn) {
			t.Fatalf("a first copy without the parent: %v", err)
		}
		bucket.on.Store(false)
		r.must(clone.Flatten(r.ctx, nil))
		_, err = pair.Sync(r.ctx, cfg.ID, 0)
		r.must(err)
		r.must(volumelog.CheckCopy(r.ctx, pair.To, cfg.ID, volumelog.Uploaded{}, volumelog.DepthPayloads))
	})
}
