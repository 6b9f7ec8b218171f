package settings

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
)

// ForCreate returns the settings of a request for a new or imported volume.
func ForCreate(r api.CreateVolume) Patch {
	return Patch{Protect: r.Protected, Encrypt: r.Encrypt, ChangeVolume: api.ChangeVolume{
		Ack: nonZero(r.Ack), Flush: nonZero(r.Flush), OnUnmet: nonZero(r.OnUnmet), RecoveryPointSeconds: &r.RecoveryPointSeconds,
		DirtyBudgetBytes: &r.DirtyBudgetBytes, Compress: r.Compress, Cache: nonZero(r.Cache), HistorySeconds: nonZero(r.HistorySeconds),
		MaxIOPS: nonZero(r.Limits.MaxIOPS), MaxBytesPerSecond: nonZero(r.Limits.MaxBytesPerSecond), BurstSeconds: nonZero(r.Limits.BurstSeconds),
	}}
}

// ForClone returns the settings of a request for a clone.
func ForClone(r api.CloneVolume) Patch {
	p := ForCreate(api.CreateVolume{
		Ack: r.Ack, Flush: r.Flush, OnUnmet: r.OnUnmet, DirtyBudgetBytes: r.DirtyBudgetBytes, Limits: r.Limits,
		Compress: r.Compress, Cache: r.Cache, HistorySeconds: r.HistorySeconds, Protected: r.Protected,
	})
	p.RecoveryPointSeconds = r.RecoveryPointSeconds
	return p
}

// table has one entry for each setting.
var table = []setting{
	{
		name: "policy", kept: Clone | Restore | Import | Promotion,
		field:  func(v *catalog.Volume) any { return &v.Policy },
		given:  func(Patch) bool { return true },
		needs:  func(p Patch) (rules.Feature, bool) { return rules.RecoveryPoint, isSet(p.RecoveryPointSeconds) },
		apply:  applyPolicy,
		export: func(v *catalog.Volume, x *api.ExportedVolume) { x.Policy = APIPolicy(v.WantedPolicy()) },
		merge:  mergePolicy,
	},
	{
		name: "quorum that was lowered earlier", kept: Clone | Restore | Import | Promotion,
		field: func(v *catalog.Volume) any { return &v.Lowered },
	},
	{
		name: "dirty budget", kept: Import | Promotion,
		field: func(v *catalog.Volume) any { return &v.DirtyBudget },
		given: func(p Patch) bool { return p.DirtyBudgetBytes != nil },
		apply: func(s Site, v *catalog.Volume, p Patch) error {
			v.DirtyBudget = *p.DirtyBudgetBytes
			return s.checkBudget(v.DirtyBudget)
		},
		export: func(v *catalog.Volume, x *api.ExportedVolume) { x.DirtyBudgetBytes = v.DirtyBudget },
		merge:  mergeBudget,
	},
	{
		name: "limit on IOPS or bandwidth", kept: Import | Promotion,
		field: func(v *catalog.Volume) any { return &v.Limits },
		given: Patch.ChangesLimits,
		needs: func(p Patch) (rules.Feature, bool) { return rules.Limits, true },
		apply: func(_ Site, v *catalog.Volume, p Patch) (err error) {
			v.Limits, err = changedLimits(v.Limits, p.ChangeVolume)
			return err
		},
		export: func(v *catalog.Volume, x *api.ExportedVolume) { x.Limits = APILimits(v.Limits) },
		merge:  mergeLimits,
	},
	{
		name: "compression", kept: Clone | Restore | Promotion,
		field: func(v *catalog.Volume) any { return &v.Compress },
		given: func(p Patch) bool { return p.Compress != nil },
		needs: func(p Patch) (rules.Feature, bool) { return rules.Compression, *p.Compress },
		apply: func(_ Site, v *catalog.Volume, p Patch) error { v.Compress = *p.Compress; return nil },
	},
	{
		name: "encryption", kept: Clone | Restore | Promotion,
		field: func(v *catalog.Volume) any { return &v.Encrypted },
		given: func(Patch) bool { return true },
		needs: func(p Patch) (rules.Feature, bool) { return rules.Encryption, p.Encrypt },
		apply: func(_ Site, v *catalog.Volume, p Patch) error { v.Encrypted = v.Encrypted || p.Encrypt; return nil },
	},
	{
		name: "cache mode", kept: Import | Promotion,
		field: func(v *catalog.Volume) any { return &v.Pinned },
		given: func(p Patch) bool { return p.Cache != nil },
		apply: func(_ Site, v *catalog.Volume, p Patch) error {
			if v.Pinned = p.Pins(); !v.Pinned && *p.Cache != api.CacheAuto {
				return fmt.Errorf("invalid cache mode %q: use auto or pinned", *p.Cache)
			}
			return nil
		},
		export: func(v *catalog.Volume, x *api.ExportedVolume) { x.Pinned = v.Pinned },
	},
	{
		name: "protection", kept: Restore | Import | Promotion,
		field:  func(v *catalog.Volume) any { return &v.Protected },
		given:  func(p Patch) bool { return p.Protect },
		needs:  func(Patch) (rules.Feature, bool) { return rules.Protection, true },
		apply:  func(_ Site, v *catalog.Volume, _ Patch) error { v.Protected = true; return nil },
		export: func(v *catalog.Volume, x *api.ExportedVolume) { x.Protected = v.Protected },
	},
	{
		name: "history", kept: Restore | Promotion, // in the volume's log
		given: func(p Patch) bool { return isSet(p.HistorySeconds) },
		needs: func(Patch) (rules.Feature, bool) { return rules.History, true },
		apply: func(_ Site, _ *catalog.Volume, p Patch) error {
			if keep := Duration(*p.HistorySeconds); keep < time.Minute || keep > cache.MaxHistory {
				return fmt.Errorf("invalid history %s: use 1m to %s, or 0 to turn it off", units.FormatDuration(keep), units.FormatDuration(cache.MaxHistory))
			}
			return nil
		},
	},
	{name: "labels", kept: Import | Promotion}, // see rules.ChangeLabels
}
