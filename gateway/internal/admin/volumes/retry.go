package volumes

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
)

// ExistingVolume returns the volume that an earlier attempt of the request created. want is the
// entry that the request describes.
func (a *Service) ExistingVolume(r api.CreateVolume, p settings.Patch, want catalog.Volume) (uuid.UUID, error) {
	s := a.opt.Catalog.State()
	has := s.Volume(r.Name)
	if !rules.Allows(has, rules.Read) {
		return uuid.Nil, rules.Conflict("volume %s is being created or deleted: retry", r.Name).Because(api.ReasonInProgress)
	}
	differs := p.Differs(has, &want)
	switch {
	case !rules.Allows(has, rules.Modify):
		differs = "state"
	case has.SizeBytes != want.SizeBytes:
		differs = "size"
	case has.BlockSize != want.BlockSize:
		differs = "block size"
	case differs != "":
	case r.Target != "" && rules.ExistingLUN(&s, r.Target, has.ID, r.LUN) == nil:
		differs = "mapping"
	case r.Labels != nil:
		for key, value := range *r.Labels {
			if got, ok := s.Labels[has.ID][key]; !ok || got != value {
				differs = "label " + key
			}
		}
	}
	if differs != "" {
		return uuid.Nil, errExistsWith(r.Name, differs)
	}
	return has.ID, nil
}

func errExistsWith(name, differs string) error {
	return rules.Conflict("volume %s already exists with a different %s: choose another name", name, differs).Because(api.ReasonAlreadyExists)
}
