package settings

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
)

// APIPolicy is a policy as the API shows it.
func APIPolicy(p cache.Policy) api.Policy {
	return api.Policy{Ack: p.Ack.String(), Flush: p.Flush.String(), OnUnmet: p.OnUnmet.String(), RecoveryPointSeconds: p.RecoveryPoint.Seconds()}
}

func parsePolicy(text api.Policy) (p cache.Policy, err error) {
	p.RecoveryPoint = Duration(text.RecoveryPointSeconds)
	err = errors.Join(p.Ack.UnmarshalText([]byte(text.Ack)), p.Flush.UnmarshalText([]byte(text.Flush)), p.OnUnmet.UnmarshalText([]byte(text.OnUnmet)))
	return p, cmp.Or(err, p.Validate(true))
}

// ChangesPolicy reports whether the patch sets the persistence policy or the dirty budget.
func (p Patch) ChangesPolicy() bool {
	return p.Ack != nil || p.Flush != nil || p.OnUnmet != nil || p.RecoveryPointSeconds != nil || p.DirtyBudgetBytes != nil
}

func applyPolicy(s Site, v *catalog.Volume, p Patch) error {
	policy := v.Policy
	if p.RecoveryPointSeconds != nil {
		policy.RecoveryPoint = Duration(*p.RecoveryPointSeconds)
	}
	err := s.changePolicy(&policy, p.Ack, p.Flush, p.OnUnmet)
	v.SetPolicy(policy, v.WriteThrough)
	return err
}

// changePolicy sets what is given. A higher ack takes flush along if that is not given; nothing else
// follows by itself, and nothing is ever lowered unasked.
func (s Site) changePolicy(p *cache.Policy, ack, flush, onUnmet *string) error {
	set := func(value encoding.TextUnmarshaler, text *string) error {
		if text == nil {
			return nil
		}
		return value.UnmarshalText([]byte(*text))
	}
	if err := errors.Join(set(&p.Ack, ack), set(&p.Flush, flush), set(&p.OnUnmet, onUnmet)); err != nil {
		return err
	}
	if p.Flush < p.Ack && flush == nil {
		p.Flush = p.Ack
	}
	return p.Validate(s.Clustered)
}

func (s Site) checkBudget(bytes int64) error {
	if bytes != 0 && (bytes < cache.MinDirtyBudget || bytes > s.JournalBytes) {
		return fmt.Errorf("dirty budget %s is outside %s to the journal's %s", units.Size(bytes), units.Size(cache.MinDirtyBudget), units.Size(s.JournalBytes))
	}
	return nil
}

// mergePolicy never weakens a policy: an export may be older than the one that a restore brought back.
func mergePolicy(m *Merge, v *catalog.Volume, x api.ExportedVolume) error {
	want, err := parsePolicy(x.Policy)
	if err != nil {
		return rules.Invalid("%w", err)
	}
	mergeRecoveryPoint(m, v.Policy.RecoveryPoint, want.RecoveryPoint)
	want.RecoveryPoint = v.Policy.RecoveryPoint
	flags := fmt.Sprintf("--ack %s --flush %s --on-unmet %s", want.Ack, want.Flush, want.OnUnmet)
	switch has := v.Policy; {
	case want == has:
	case want.Validate(m.site.Clustered) != nil:
		m.keep("ack=%s flush=%s: its exported policy needs a cluster", has.Ack, has.Flush)
		m.Lowered = &want
	case want.Ack < has.Ack, want.Flush < has.Flush, want.OnUnmet == cache.Degrade && has.OnUnmet != cache.Degrade:
		m.keep("its stronger policy; to weaken it, run: isergate volume set %s %s", v.Name, flags)
	default:
		m.Ack, m.Flush, m.OnUnmet = &x.Policy.Ack, &x.Policy.Flush, &x.Policy.OnUnmet
		m.set("%s", flags)
	}
	return nil
}

func mergeRecoveryPoint(m *Merge, has, want time.Duration) {
	switch err := rules.Require(m.state, rules.RecoveryPoint); {
	case want == has:
	case cmp.Or(want, m.site.RecoveryPoint) > cmp.Or(has, m.site.RecoveryPoint):
		m.keep("its shorter recovery point; to lengthen it, run: isergate volume set %s --recovery-point %s", m.volume, units.FormatDuration(want))
	case want != 0 && err != nil:
		m.keep("its recovery point: %v", err)
	default:
		m.RecoveryPointSeconds = new(want.Seconds())
		m.set("--recovery-point %s", units.FormatDuration(want))
	}
}

func mergeBudget(m *Merge, v *catalog.Volume, x api.ExportedVolume) error {
	if err := m.site.checkBudget(x.DirtyBudgetBytes); err != nil {
		m.keep("its dirty budget: %v", err)
	} else if x.DirtyBudgetBytes != v.DirtyBudget {
		m.DirtyBudgetBytes = &x.DirtyBudgetBytes
		m.set("--dirty-budget %s", units.Size(x.DirtyBudgetBytes))
	}
	return nil
}

// RestorePolicy gives a restored entry its policy. A cluster raises the levels that the entry marks
// as lowered. A single node keeps those marks, and adds the levels that the restore has lowered.
func RestorePolicy(s *catalog.State, v *catalog.Volume, report cache.RestoreReport, clustered bool) {
	v.Policy = report.Policy
	wanted := v.WantedPolicy()
	if v.Lowered = (catalog.Lowered{}); clustered {
		v.Policy = wanted
	} else if rules.Require(s, rules.LoweredPolicies) == nil {
		v.NoteLowered(wanted)
		v.NoteLowered(report.StoredPolicy)
	}
}
