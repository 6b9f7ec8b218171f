package volumes

import (
	"context"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// ChangeLabels implements api.Labeler.
func (a *Service) ChangeLabels(_ context.Context, name string, r api.ChangeLabels) (labels api.Labels, err error) {
	_, err = a.opt.Volumes.Update(func(s *catalog.State) error {
		entry, err := rules.Find(s, name)
		if err == nil {
			labels, err = rules.ChangeLabels(s, entry.ID, r)
		}
		return err
	})
	return labels, err
}
