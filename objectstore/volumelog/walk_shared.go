package volumelog

import (
	"context"
	"errors"
	"path"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
)

// ErrMapCollected is for Replay.Apply to return if it needs a layer that collection has deleted. The
// replay then goes on from a newer checkpoint.
var ErrMapCollected = errors.New("volumelog: a newer checkpoint has replaced the layers of the map")

// shareMap is replaceMap for a caller that reads the layers of source on demand. It finds missing
// parts of a checkpoint, so that an older one can be used. Only AllowLoss also reads them.
func (w *walker) shareMap(ctx context.Context, m, source *Manifest) error {
	checks, checking := errgroup.WithContext(ctx)
	checks.SetLimit(partWindow)
	if w.referenced != nil {
		checks.Go(func() error {
			usage, err := ReadUsage(checking, w.b, source)
			clear(w.referenced)
			for p := range usage {
				w.referenced[p] = true
			}
			return err
		})
	}
	if w.probeBases && m == source {
		checks.Go(func() error { return ReadCheckpoint(checking, w.b, source, func(Entry) error { return nil }) })
	}
	for _, l := range source.Layers {
		checks.Go(func() error {
			_, err := l.readHead(checking, w.b)
			if err == nil && l.Objects > 1 && (m == source || w.referenced != nil) {
				err = l.checkListed(checking, w.b)
			}
			return err
		})
	}
	if err := checks.Wait(); err != nil {
		return err
	}
	return stop(w.replay.Share(m, source))
}

// checkListed returns objectstore.ErrNotFound if an object of the layer has lost both copies.
func (l *Layer) checkListed(ctx context.Context, b objectstore.Bucket) error {
	listed := map[string]bool{}
	err := eachPage(ctx, b, path.Dir(l.key(0, 0))+"/", "", func(page []objectstore.Info) error {
		for _, o := range page {
			listed[o.Key] = true
		}
		return nil
	})
	for object := uint32(1); object < l.Objects && err == nil; object++ {
		if key := l.key(object, 0); !listed[key] && !listed[l.key(object, 1)] { // the listing may be out of date
			if _, err = b.Head(ctx, key); unreadable(err) {
				_, err = b.Head(ctx, l.key(object, 1))
			}
			if err != nil {
				return about("head", key, err)
			}
		}
	}
	return err
}
