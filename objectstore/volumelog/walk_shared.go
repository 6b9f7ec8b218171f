package volumelog

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// ErrMapCollected is for Replay.Apply to return if it needs a layer that collection has deleted. The
// replay then goes on from a newer checkpoint.
var ErrMapCollected = errors.New("volumelog: a newer checkpoint has replaced the layers of the map")

// shareMap is replaceMap for a caller that reads the layers of source on demand. It finds missing
// parts of a checkpoint, so that an older one can be used. Only AllowLoss also reads them.
func (w *walker) shareMap(ctx context.Context, m, source *Manifest) error {
	checks, checking := errgroup.WithContext(ctx)
	checks.SetLimit(request.PartWindow)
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
			_, err := layers.ReadHead(checking, l, w.b)
			if err == nil && l.Objects > 1 && (m == source || w.referenced != nil) {
				err = format.CheckListed(checking, &l, w.b)
			}
			return err
		})
	}
	if err := checks.Wait(); err != nil {
		return err
	}
	return stop(w.replay.Share(m, source))
}
