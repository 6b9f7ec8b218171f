package report

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/volume"
)

const (
	faultLevel  = 5 // the format level that stores faults
	faultsEvery = 5 * time.Second
	rereadEvery = time.Minute // an object that was archived
)

// keepFaults returns a tick that stores the faults which only a rare request reveals, so that they
// outlast a restart or failover, and drops each on evidence of its end.
func (a *Service) keepFaults() func(context.Context) {
	var before map[string]bool
	nextRead := map[string]time.Time{} // by bucket
	return func(ctx context.Context) {
		state := a.opt.Catalog.State()
		if state.Level < faultLevel || a.opt.Fleet.Ready() != nil {
			return
		}
		current := slices.DeleteFunc(slices.Concat(a.collectionFaults(), a.opt.Buckets.Faults()), func(f api.Fault) bool {
			return f.Type != "collection_failing" && f.Type != "objects_archived"
		})
		current = append(current, a.opt.Mirrors.Faults()...)
		seen := map[string]bool{}
		for _, f := range current {
			seen[health.FaultKey(f)] = true
		}
		ended := slices.DeleteFunc(a.opt.Ledger.Faults(), func(f api.Fault) (remains bool) {
			switch key := health.FaultKey(f); {
			case seen[key]:
				return true
			case f.Type != "objects_archived":
				return !a.endedAtOwner(&state, f)
			case !before[key] && (time.Now().Before(nextRead[f.Bucket]) || !a.opt.Health.Coordinator()):
				return true
			}
			if remains = a.opt.Buckets.MayBeArchived(ctx, f.Bucket, f.Object); remains {
				nextRead[f.Bucket] = time.Now().Add(rereadEvery)
			}
			return remains
		})
		_ = a.opt.Ledger.UpdateFaults(ctx, current, ended) // the next round retries
		before = seen
	}
}

func (a *Service) endedAtOwner(state *catalog.State, f api.Fault) bool {
	id, _ := uuid.Parse(f.Volume) // no volume has an invalid one
	switch entry := state.VolumeByID(id); f.Type {
	case "collection_failing":
		return entry == nil || collects(a.opt.Volumes.Get(id))
	case "mirror_archived":
		return entry == nil || a.opt.Mirrors.Ended(f, entry)
	}
	return false // of a newer release
}

func collects(v *volume.Volume) bool {
	if v == nil {
		return false
	}
	engine := v.Engine()
	return engine != nil && engine.CollectionWorks()
}

// collectionFaults returns the lasting failures of the volumes' collection jobs.
func (a *Service) collectionFaults() (faults []api.Fault) {
	for _, s := range a.opt.Jobs.Failing() {
		id, _ := uuid.Parse(s.Subject.Volume)
		if v := a.opt.Volumes.Get(id); s.Name == "collection" && v != nil {
			text := a.opt.Buckets.Simplify(v.Entry().Bucket, "garbage collection failed and will be retried: "+s.Err.Error())
			faults = append(faults, api.Fault{Type: "collection_failing", Volume: s.Subject.Volume, Since: s.Since.UTC(), Text: text})
		}
	}
	return faults
}

// undecided returns api.Conditions.Undecided.
func (a *Service) undecided() []string {
	ids := slices.Concat(a.opt.Scheduler.Undecided(), a.opt.Mirrors.Undecided(), a.opt.Standby.Undecided(), a.undecidedJobs())
	for _, url := range a.opt.Buckets.RulesUnknown() {
		ids = append(ids, health.RuleProblem(url))
	}
	for _, url := range a.opt.Buckets.ConditionsUnknown() {
		ids = append(ids, health.ConditionsProblem(url))
	}
	for _, url := range a.opt.Buckets.LocksUnknown() {
		ids = append(ids, slices.DeleteFunc(health.LockProblems(url), func(id string) bool { return !a.opt.Health.IsOpen(id) })...)
	}
	if id := string(api.ProblemCollectionFailing); a.opt.Catalog.State().Level < faultLevel && a.opt.Health.IsOpen(id) {
		for _, v := range a.opt.Volumes.All() {
			if v.Copy.Assigned() && !collects(v) {
				ids = append(ids, id+":"+v.ID.String())
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
