package admin

import (
	"context"
	"maps"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// ChangeLabels implements api.Labeler.
func (a *Service) ChangeLabels(_ context.Context, name string, r api.ChangeLabels) (labels api.Labels, err error) {
	_, err = a.opt.Volumes.Update(func(s *catalog.State) error {
		entry, err := find(s, name)
		if err == nil {
			labels, err = changeLabels(s, entry.ID, r)
		}
		return err
	})
	return labels, err
}

func changeLabels(s *catalog.State, id uuid.UUID, r api.ChangeLabels) (api.Labels, error) {
	labels := api.Labels{}
	maps.Copy(labels, s.Labels[id])
	for _, key := range r.Remove {
		delete(labels, key)
	}
	maps.Copy(labels, r.Set)
	if err := catalog.CheckLabels(labels); err != nil {
		return nil, invalid("%w", err)
	}
	s.SetLabels(id, maps.Clone(labels))
	return labels, nil
}
