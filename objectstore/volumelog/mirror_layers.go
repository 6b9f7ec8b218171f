package volumelog

import (
	"context"
	"path"

	"github.com/isergate/isergate/objectstore"
)

// HasLayer reports whether the copy lists all objects of a layer.
func (b *Pair) HasLayer(ctx context.Context, l Layer) (bool, error) {
	listed := 0
	err := eachPage(ctx, steady(b.To), path.Dir(l.key(0, 0))+"/", "", func(page []objectstore.Info) error {
		listed += len(page)
		return nil
	})
	return listed >= int(l.Objects)*layerCopies, err
}
