package buckets

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
)

// ReloadCredentials resolves the credentials of every attached bucket again, and returns the first
// error. A bucket for which that fails keeps its previous credentials.
func (b *Set) ReloadCredentials(ctx context.Context) error {
	var reloads errgroup.Group
	for url, a := range b.all() {
		reloads.Go(func() (err error) {
			select {
			case <-a.ready:
				err = objectstore.ReloadCredentials(ctx, a.raw)
			case <-ctx.Done():
				err = ctx.Err()
			}
			if err != nil {
				return fmt.Errorf("bucket %s: %w", url, err)
			}
			return nil
		})
	}
	return reloads.Wait()
}
