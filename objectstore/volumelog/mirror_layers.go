package volumelog

import (
	"context"
	"path"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// HasLayer reports whether the copy lists all objects of a layer.
func (b *Pair) HasLayer(ctx context.Context, l Layer) (bool, error) {
	listed := 0
	err := eachPage(ctx, steady(b.To), path.Dir(format.LayerKey(&l, 0, 0))+"/", "", func(page []objectstore.Info) error {
		listed += len(page)
		return nil
	})
	return listed >= int(l.Objects)*format.LayerCopies, err
}
