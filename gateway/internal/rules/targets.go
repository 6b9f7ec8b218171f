package rules

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/iscsi"
)

// FindTarget returns the entry of a target.
func FindTarget(s *catalog.State, name string) (*catalog.Target, error) {
	if t := s.Target(iscsi.NormalizeName(name)); t != nil {
		return t, nil
	}
	return nil, NotFound("there is no target %q: see \"isergate target list\", or create it with \"isergate target create\"", name).Because(api.ReasonTargetNotFound)
}

// AddTarget adds a target to the catalogue.
func AddTarget(s *catalog.State, name string) error {
	if s.Target(name) != nil {
		return Conflict("target %s already exists", name).Because(api.ReasonAlreadyExists)
	}
	if len(s.Targets) >= catalog.TargetLimit {
		return Conflict("the limit of %d targets is reached: delete one, or map the volume at an existing target", catalog.TargetLimit).Because(api.ReasonLimitReached)
	}
	s.Targets = append(s.Targets, catalog.Target{Name: name})
	return nil
}

// CheckLUN validates a LUN number.
func CheckLUN(number int) error {
	if number < 0 || number > catalog.MaxLUN {
		return fmt.Errorf("LUN %d is outside 0 to %d", number, catalog.MaxLUN)
	}
	return nil
}

func checkMappable(s *catalog.State, lun catalog.LUN) error {
	if lun.IsDrill() {
		return nil
	}
	entry, err := Find(s, lun.Volume.String())
	if err != nil {
		return err
	} else if lun.IsSnapshot() {
		return Allow(entry, Read)
	}
	return cmp.Or(Allow(entry, Map), checkExclusive(s, entry, lun))
}

// checkExclusive refuses a LUN that an exclusive attachment forbids, or that cannot be exclusive.
func checkExclusive(s *catalog.State, entry *catalog.Volume, lun catalog.LUN) error {
	for i := range s.Targets {
		t := &s.Targets[i]
		switch other := t.VolumeLUN(entry.ID); {
		case other == nil, !other.Exclusive && !lun.Exclusive:
		case t.Host == "":
			return Conflict("volume %s is mapped: isergate lun unmap %s %d", entry.Name, t.Name, other.Number).Because(api.ReasonVolumeMapped)
		default:
			return Conflict(`volume %s is attached to %s, and an exclusive attachment allows no other: run "isergate volume detach %[1]s %[2]s" first`,
				entry.Name, ShowHost(s, t.Host)).Because(api.ReasonVolumeAttached)
		}
	}
	return nil
}

// checkTargetScope keeps other volumes off a scope's target, whose CHAP secret its tokens can read.
func checkTargetScope(s *catalog.State, t *catalog.Target, lun catalog.LUN) error {
	if v := s.VolumeByID(lun.Volume); t.Scope != "" && (lun.IsDrill() || !(api.Scope{Prefix: t.Scope}).Includes(v.GivenName())) {
		return Conflict("target %s only takes volumes that begin with %q: use another target", t.Name, t.Scope)
	}
	return nil
}

// MapLUN maps a volume at a target of the catalogue, at the lowest free number if none is given.
func MapLUN(s *catalog.State, target string, lun catalog.LUN, number *int) (catalog.LUN, error) {
	t, err := FindTarget(s, target)
	if err != nil {
		return catalog.LUN{}, err
	}
	if err := checkMappable(s, lun); err != nil {
		return catalog.LUN{}, err
	}
	if err := checkTargetScope(s, t, lun); err != nil {
		return catalog.LUN{}, err
	}
	if err := Require(s, ReadOnlyLUNs); err != nil && lun.ReadOnly {
		return catalog.LUN{}, err
	}
	if number == nil {
		free, ok := t.FreeLUN()
		if !ok {
			return catalog.LUN{}, Conflict("target %s has no free LUN: use another target", t.Name).Because(api.ReasonLimitReached)
		}
		lun.Number = free
	} else {
		if err := CheckLUN(*number); err != nil {
			return catalog.LUN{}, Invalid("%w", err)
		}
		lun.Number = uint16(*number)
	}
	if taken := t.LUN(lun.Number); taken != nil && taken.Unit() == lun.Unit() {
		return catalog.LUN{}, Conflict("LUN %d of target %s is in use by this volume already", lun.Number, t.Name).Because(api.ReasonLUNInUse)
	} else if taken != nil {
		return catalog.LUN{}, Conflict("LUN %d of target %s is in use: choose another, or leave --lun out", lun.Number, t.Name).Because(api.ReasonLUNInUse)
	}
	for _, other := range t.LUNs {
		if other.Unit() == lun.Unit() {
			return catalog.LUN{}, Conflict("the volume is mapped at target %s already, as LUN %d", t.Name, other.Number).Because(api.ReasonAlreadyMapped)
		}
	}
	t.LUNs = append(t.LUNs, lun)
	slices.SortFunc(t.LUNs, func(a, b catalog.LUN) int { return int(a.Number) - int(b.Number) })
	return lun, nil
}

// AddMapping maps a volume at a target, if one is named. A missing target is created.
func AddMapping(s *catalog.State, id uuid.UUID, target string, lun *int) error {
	if target == "" {
		if lun != nil {
			return Invalid("a LUN needs a target: name it with --target")
		}
		return nil
	}
	target, err := catalog.CheckName(target)
	if err != nil {
		return Invalid("%w", err)
	}
	if s.Target(target) == nil {
		if err := AddTarget(s, target); err != nil {
			return err
		}
	}
	_, err = MapLUN(s, target, catalog.LUN{Volume: id}, lun)
	return err
}

// ExistingLUN returns the mapping of a unit at a target, or nil. A number, if given, must match.
func ExistingLUN(s *catalog.State, target string, id uuid.UUID, number *int) *catalog.LUN {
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
