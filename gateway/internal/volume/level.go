package volume

import (
	"github.com/isergate/isergate/gateway/internal/rules"
)

// Require is rules.Require for the newest catalogue. When it returns nil, this node has applied the
// format level.
func (s *Set) Require(features ...rules.Feature) error {
	if len(features) == 0 {
		return nil
	}
	if state := s.opt.Catalog.State(); rules.Require(&state, features...) == nil {
		s.Reconcile()
		return nil
	}
	if err := s.Refresh(); err != nil { // another node may have just finalized
		return err
	}
	state := s.opt.Catalog.State()
	return rules.Require(&state, features...)
}
