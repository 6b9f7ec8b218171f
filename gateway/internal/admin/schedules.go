package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/member"
)

var _ api.ScheduleService = (*Service)(nil)

// RunSchedules takes this node's scheduled snapshots until ctx ends.
func RunSchedules(ctx context.Context, a *Service) { a.scheduler.Run(ctx) }

// assignedSchedules returns the schedules whose first volume this node owns.
func (a *Service) assignedSchedules() ([]catalog.Schedule, <-chan struct{}) {
	changed := a.opt.Volumes.Changed()
	return slices.DeleteFunc(slices.Clone(a.opt.Catalog.State().Schedules), func(x catalog.Schedule) bool {
		v := a.opt.Volumes.Get(x.Volumes[0])
		return v == nil || !v.Copy.Assigned()
	}), changed
}

// scheduleSpec names the volumes by UUID.
func scheduleSpec(x catalog.Schedule) api.ScheduleSpec {
	return api.ScheduleSpec{Name: x.Name, Volumes: uuid.UUIDs(x.Volumes).Strings(), EverySeconds: x.Every.Seconds(), OffsetSeconds: x.Offset.Seconds(), Keep: x.Keep}
}

func describeSchedule(s *catalog.State, x catalog.Schedule) api.Schedule {
	out := api.Schedule{ScheduleSpec: scheduleSpec(x)}
	_, out.Next = x.Period(time.Now())
	for i, id := range x.Volumes {
		if v := s.VolumeByID(id); v != nil {
			out.Volumes[i] = v.Name
		}
	}
	return out
}

// Schedules implements api.ScheduleService.
func (a *Service) Schedules(ctx context.Context) ([]api.Schedule, error) {
	state, out := a.opt.Catalog.State(), []api.Schedule{}
	for _, x := range state.Schedules {
		out = append(out, describeSchedule(&state, x))
	}
	slices.SortFunc(out, func(x, y api.Schedule) int { return strings.Compare(x.Name, y.Name) })
	if len(out) == 0 {
		return out, nil
	}
	for _, node := range askAll(ctx, a, api.Status{ScheduleErrors: a.scheduler.Errors()}, (*api.Client).Status) {
		for i := range out {
			out[i].Error = cmp.Or(out[i].Error, node.value.ScheduleErrors[out[i].Name])
		}
	}
	return out, nil
}

// CreateSchedule implements api.ScheduleService.
func (a *Service) CreateSchedule(ctx context.Context, r api.CreateSchedule) (out api.Schedule, err error) {
	_, err = a.opt.Volumes.Update(func(s *catalog.State) error {
		x, err := parseSchedule(s, r.ScheduleSpec)
		if err != nil {
			return err
		}
		if has := s.Schedule(x.Name); has != nil && !r.Replace && (!api.IsIdempotent(ctx) || !has.Equal(x)) {
			return conflict("schedule %s already exists: choose another name, or change it with --replace", x.Name).Because(api.ReasonAlreadyExists)
		}
		out = describeSchedule(s, x)
		return putSchedule(s, x)
	})
	return out, err
}

func parseSchedule(s *catalog.State, r api.ScheduleSpec) (x catalog.Schedule, err error) {
	seconds := func(n float64) time.Duration { return time.Duration(max(-1e9, min(n, 1e9)) * float64(time.Second)) }
	x = catalog.Schedule{Name: r.Name, Every: seconds(r.EverySeconds), Offset: seconds(r.OffsetSeconds), Keep: r.Keep}
	if err := x.Check(); err != nil {
		return x, invalid("%w", err)
	}
	x.Volumes, err = findGroup(s, r.Volumes)
	return x, err
}

// putSchedule adds or replaces a schedule.
func putSchedule(s *catalog.State, x catalog.Schedule) error {
	if err := s.RequireFinalized("snapshots"); err != nil {
		return member.Explain(err)
	}
	removeSchedule(s, x.Name)
	if s.Schedules = append(s.Schedules, x); len(s.Schedules) > catalog.MaxSchedules {
		return conflict("the limit of %d schedules is reached: delete one", catalog.MaxSchedules).Because(api.ReasonLimitReached)
	}
	for _, id := range x.Volumes {
		kept := 0
		for _, other := range s.Schedules {
			if slices.Contains(other.Volumes, id) {
				kept += other.Keep
			}
		}
		if kept > catalog.MaxScheduled {
			return conflict("the schedules of volume %s would keep %d snapshots: use at most %d in all", s.VolumeByID(id).Name, kept, catalog.MaxScheduled).Because(api.ReasonLimitReached)
		}
	}
	return nil
}

func removeSchedule(s *catalog.State, name string) {
	s.Schedules = slices.DeleteFunc(s.Schedules, func(x catalog.Schedule) bool { return x.Name == name })
}

// DeleteSchedule implements api.ScheduleService.
func (a *Service) DeleteSchedule(_ context.Context, name string) error {
	_, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		if s.Schedule(name) == nil {
			return notFound(`there is no schedule %q: see "isergate snapshot schedule list"`, name).Because(api.ReasonScheduleNotFound)
		}
		removeSchedule(s, name)
		return nil
	})
	return err
}
