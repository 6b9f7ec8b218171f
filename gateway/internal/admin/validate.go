package admin

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

// newEntry makes the catalogue entry that a request describes.
func (a *Service) newEntry(r api.CreateVolume) (catalog.Volume, error) {
	var faults []string
	fault := func(err error) {
		if err != nil {
			faults = append(faults, err.Error())
		}
	}
	fault(catalog.CheckVolumeName(r.Name))
	if r.BlockSize == 0 {
		r.BlockSize = 512
	}
	if r.BlockSize != 512 && r.BlockSize != 4096 {
		fault(fmt.Errorf("block size %d is neither 512 nor 4096", r.BlockSize))
		fault(checkSize(r.SizeBytes, 1))
	} else {
		fault(checkSize(r.SizeBytes, r.BlockSize))
	}
	policy := cache.DefaultPolicy
	if a.opt.Ownership.Replicated() {
		policy = cache.ClusterPolicy
	}
	policy.RecoveryPoint = duration(r.RecoveryPointSeconds)
	fault(a.changePolicy(&policy, nonEmpty(r.Ack), nonEmpty(r.Flush), nonEmpty(r.OnUnmet)))
	fault(a.checkBudget(r.DirtyBudgetBytes))
	limits, err := volume.NewLimits(r.Limits)
	fault(err)
	if r.Target != "" {
		_, err := catalog.CheckName(r.Target)
		fault(err)
	}
	if r.LUN != nil {
		fault(rules.CheckLUN(*r.LUN))
	}
	if faults != nil {
		return catalog.Volume{}, invalid("%s", strings.Join(faults, "; "))
	}
	if err := a.allowRecoveryPoint(policy); err != nil {
		return catalog.Volume{}, err
	}
	if limits != (catalog.Limits{}) {
		if err := a.opt.Volumes.Require(rules.Limits); err != nil {
			return catalog.Volume{}, err
		}
	}
	return catalog.Volume{
		ID: uuid.New(), Name: r.Name, SizeBytes: r.SizeBytes, BlockSize: r.BlockSize, Policy: policy,
		DirtyBudget: r.DirtyBudgetBytes, Bucket: a.opt.Buckets.Home(), Created: time.Now().UTC(), Limits: limits,
	}, nil
}

// duration converts the seconds of a request, without overflow.
func duration(seconds float64) time.Duration {
	return time.Duration(math.Round(max(-1e9, min(seconds, 1e9)) * float64(time.Second)))
}

// allowRecoveryPoint refuses a recovery point that the format level cannot store.
func (a *Service) allowRecoveryPoint(p cache.Policy) error {
	if p.RecoveryPoint == 0 {
		return nil
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // another node may have just finalized
		return err
	}
	state := a.opt.Catalog.State()
	return member.Explain(rules.Require(&state, rules.RecoveryPoint))
}

func nonEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func checkSize(size int64, block int32) error {
	if size < catalog.MinVolumeBytes || size > catalog.MaxVolumeBytes {
		return fmt.Errorf("size %s is outside 1MiB to 64TiB", units.Size(size))
	}
	if size%int64(block) != 0 {
		return fmt.Errorf("size %s is not a multiple of the block size %d", units.Size(size), block)
	}
	return nil
}

func (a *Service) checkBudget(bytes int64) error {
	if most := int64(a.opt.Config.Cache.Journal); bytes != 0 && (bytes < cache.MinDirtyBudget || bytes > most) {
		return fmt.Errorf("dirty budget %s is outside %s to the journal's %s", units.Size(bytes), units.Size(cache.MinDirtyBudget), units.Size(most))
	}
	return nil
}

// changePolicy sets what is given. A higher ack takes flush along if that is not given; nothing else
// follows by itself, and nothing is ever lowered unasked.
func (a *Service) changePolicy(p *cache.Policy, ack, flush, onUnmet *string) error {
	var errs []error
	set := func(text *string, level *cache.Level) {
		if text == nil {
			return
		}
		parsed, err := cache.ParseLevel(*text)
		if err != nil {
			errs = append(errs, err)
			return
		}
		*level = parsed
	}
	set(ack, &p.Ack)
	set(flush, &p.Flush)
	if onUnmet != nil {
		parsed, err := cache.ParseOnUnmet(*onUnmet)
		if err != nil {
			errs = append(errs, err)
		}
		p.OnUnmet = parsed
	}
	if errs != nil {
		return errors.Join(errs...)
	}
	if p.Flush < p.Ack && flush == nil {
		p.Flush = p.Ack
	}
	return p.Validate(a.opt.Ownership.Replicated())
}
