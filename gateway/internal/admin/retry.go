package admin

import (
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/iscsi"
)

// existingVolume returns the volume that an earlier attempt of the request created. want is the
// entry that the request describes.
func (a *Service) existingVolume(r api.CreateVolume, want catalog.Volume) (uuid.UUID, error) {
	s := a.opt.Catalog.State()
	has := s.Volume(r.Name)
	if has == nil || has.Deleting != nil || has.Importing() {
		return uuid.Nil, conflict("volume %s is being created or deleted: retry", r.Name).Because(api.ReasonInProgress)
	}
	var differs string
	switch {
	case has.Trashed():
		differs = "state"
	case has.SizeBytes != want.SizeBytes:
		differs = "size"
	case has.BlockSize != want.BlockSize:
		differs = "block size"
	case has.Policy != want.Policy || has.DirtyBudget != want.DirtyBudget:
		differs = "policy or dirty budget"
	case has.Encrypted != want.Encrypted || r.Compress != nil && has.Compress != want.Compress:
		differs = "encryption or compression"
	case want.Limits != (catalog.Limits{}) && has.Limits != want.Limits:
		differs = "limit"
	case r.Target != "" && existingLUN(&s, r.Target, has.ID, r.LUN) == nil:
		differs = "mapping"
	case r.Labels != nil:
		for key, value := range *r.Labels {
			if got, ok := s.Labels[has.ID][key]; !ok || got != value {
				differs = "label " + key
			}
		}
	}
	if differs != "" {
		return uuid.Nil, conflict("volume %s already exists with a different %s: choose another name", r.Name, differs).Because(api.ReasonAlreadyExists)
	}
	return has.ID, nil
}

// existingLUN returns the mapping of a unit at a target, or nil. A number, if given, must match.
func existingLUN(s *catalog.State, target string, id uuid.UUID, number *int) *catalog.LUN {
	t := s.Target(iscsi.NormalizeName(target))
	if t == nil {
		return nil
	}
	i := slices.IndexFunc(t.LUNs, func(l catalog.LUN) bool { return l.Unit() == id && (number == nil || *number == int(l.Number)) })
	if i < 0 {
		return nil
	}
	return &t.LUNs[i]
}
