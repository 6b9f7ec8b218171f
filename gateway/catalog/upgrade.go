package catalog

import (
	"errors"
	"fmt"
	"strings"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/iser/iscsi"
)

// ErrUpgrade is returned for a change that needs newer nodes, or a finalized upgrade.
var ErrUpgrade = errors.New("upgrade is incomplete")

// Finalized reports whether object format 3, and the features that came with it, may be used. The
// first release cannot run on this catalogue then.
func (s *State) Finalized() bool { return s.Level >= meta.LevelFormat3 }

// UpgradePending reports whether this program supports a higher format level than the one in force.
func (s *State) UpgradePending() bool { return s.Level < meta.SupportedLevel() }

// RequireFinalized returns ErrUpgrade, naming the feature, unless the catalogue is Finalized.
func (s *State) RequireFinalized(feature string) error {
	return s.requireLevel(meta.LevelFormat3, feature)
}

// RequireLevel4 returns ErrUpgrade, naming the feature, below format level 4.
func (s *State) RequireLevel4(feature string) error {
	return s.requireLevel(meta.LevelFormat4, feature)
}

// RequireLevel5 returns ErrUpgrade, naming the feature, below format level 5.
func (s *State) RequireLevel5(feature string) error {
	return s.requireLevel(meta.LevelFormat5, feature)
}

// RequireLevel6 returns ErrUpgrade, naming the feature, below format level 6.
func (s *State) RequireLevel6(feature string) error {
	return s.requireLevel(meta.LevelFormat6, feature)
}

// RequireLevel7 returns ErrUpgrade, naming the feature, below format level 7.
func (s *State) RequireLevel7(feature string) error {
	return s.requireLevel(meta.LevelFormat7, feature)
}

// RequireLevel8 returns ErrUpgrade, naming the feature, below format level 8.
func (s *State) RequireLevel8(feature string) error {
	return s.requireLevel(meta.LevelFormat8, feature)
}

// RequireLevel9 returns ErrUpgrade, naming the feature, below format level 9.
func (s *State) RequireLevel9(feature string) error {
	return s.requireLevel(meta.LevelFormat9, feature)
}

func (s *State) requireLevel(level uint8, feature string) error {
	if s.Level >= level {
		return nil
	}
	return fmt.Errorf("%w: format level %d is required for %s: run \"isergate upgrade finalize\"", ErrUpgrade, level, feature)
}

// SetLevel stores a format level. A cluster's level is never lowered.
func SetLevel(store Store, level uint8) error {
	_, err := store.Update(func(s *State) error {
		s.Level = level
		return nil
	})
	return err
}

// extension describes the first thing in the targets that the first release refuses, or is empty.
func (s *State) extension() string {
	if len(s.Targets) > MaxTargets {
		return fmt.Sprintf("more than %d targets", MaxTargets)
	}
	for _, t := range s.Targets {
		if iscsi.CheckName(t.Name) != nil {
			return fmt.Sprintf("the name %q", t.Name)
		}
		for _, acl := range t.ACLs {
			if iscsi.CheckName(acl.Initiator) != nil {
				return fmt.Sprintf("the name %q", acl.Initiator)
			}
		}
	}
	return ""
}

// checkUpgraded refuses to introduce an extension while a node of the first release remains. Such a
// node validates the whole catalogue, so it would fail all its later changes, reservations included.
// If one joined after the extension, changes stay possible, so that the extension can be removed.
// A CHAP rotation is refused too: such a node would reject the previous secret.
func checkUpgraded(s *meta.State, current func() State, next *State) error {
	if old := s.NodesBelow(next.Level); len(old) > 0 {
		return fmt.Errorf("%w: older nodes do not support format level %d: upgrade or remove %s first", ErrUpgrade, next.Level, strings.Join(old, ", "))
	}
	old := s.NodesBelow(meta.LevelExtendedTargets)
	if len(old) == 0 {
		return nil
	}
	var what string
	if was := current(); next.rotating() && !was.rotating() {
		what = "two CHAP secrets at once"
	} else if was.extension() == "" {
		what = next.extension()
	}
	// An older node that is only partitioned would return and upload to the previous bucket. A sole
	// member is this program, even if it has not recorded its level yet.
	for _, v := range next.Volumes {
		if was := s.Volume(v.ID); was != nil && was.Bucket != v.Bucket && len(s.Nodes) > 1 {
			what = "a change of bucket"
		}
	}
	if what != "" {
		return fmt.Errorf("%w: older nodes do not accept %s: upgrade or remove %s first", ErrUpgrade, what, strings.Join(old, ", "))
	}
	return nil
}
