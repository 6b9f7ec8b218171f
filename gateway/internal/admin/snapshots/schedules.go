package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/units"
)

// assignedSchedules returns the groups whose first volume this node owns. Selections pause during a
// change of role, when volumes arrive before their own schedules.
func (a *Service) assignedSchedules() (assigned []catalog.Schedule) {
	state := a.opt.Catalog.State()
	for _, x := range state.ActiveSchedules() {
		if x.Select != nil && state.Standby.Role.Changing() {
			continue
		}
		for _, x.Volumes = range groupsOf(x) {
			if v := a.opt.Volumes.Get(x.Volumes[0]); v != nil && v.Copy.Assigned() {
				assigned = append(assigned, x)
			}
		}
	}
	return assigned
}

// groupsOf splits the volumes of an active schedule into those that are taken together.
func groupsOf(x catalog.Schedule) [][]uuid.UUID {
	if x.Select == nil {
		return [][]uuid.UUID{x.Volumes}
	}
	return slices.Collect(slices.Chunk(x.Volumes, 1))
}

// confirmSchedule fails unless x is a group of the committed form of its schedule.
func (a *Service) confirmSchedule(x catalog.Schedule) error {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return err
	}
	state := a.opt.Catalog.State()
	if has := state.Schedule(x.Name); has != nil {
		committed := *has
		if has.Select != nil {
			committed.Volumes = x.Volumes
		}
		committed.Volumes = slices.DeleteFunc(slices.Clone(committed.Volumes), func(id uuid.UUID) bool {
			v := state.VolumeByID(id)
			return !state.Covers(has, v) || !rules.Allows(v, rules.Modify)
		})
		if committed.Equal(x) && committed.Spared == x.Spared {
			return nil
		}
	}
	return rules.Conflict("schedule %s has changed", x.Name)
}

func (a *Service) extendHistory(ctx context.Context, id uuid.UUID, keep time.Duration) error {
	v, err := a.opt.Lookup(id.String())
	if err != nil {
		return err
	}
	return v.ExtendHistory(ctx, keep)
}

const timeOfDay = "15:04"

// ScheduleSpec names the volumes by UUID.
func ScheduleSpec(x catalog.Schedule) api.ScheduleSpec {
	spec := api.ScheduleSpec{
		Name: x.Name, Volumes: uuid.UUIDs(x.Volumes).Strings(), EverySeconds: x.Every.Seconds(), Keep: x.Keep, TimeZone: x.Zone,
		KeepHourly: x.Tiers.Hourly, KeepDaily: x.Tiers.Daily, KeepWeekly: x.Tiers.Weekly, KeepMonthly: x.Tiers.Monthly, KeepYearly: x.Tiers.Yearly,
		Select: (*api.VolumeSelection)(x.Select), HistorySeconds: x.History.Seconds(),
	}
	if x.Zone == "" {
		spec.OffsetSeconds = x.Offset.Seconds()
	} else {
		spec.At = time.Time{}.Add(x.Offset).Format(timeOfDay)
	}
	return spec
}

// ScheduleCommand returns the command that creates x.
func ScheduleCommand(s *catalog.State, x catalog.Schedule) string {
	if x.Select == nil {
		return fmt.Sprintf("snapshot schedule create %s %s %s", strings.Join(DescribeSchedule(s, x).Volumes, ","), x.Name, timingFlags(x))
	}
	text := "snapshot schedule create " + x.Name
	if x.Select.Prefix != "" {
		text += " --prefix " + x.Select.Prefix
	} else if len(x.Select.Labels) == 0 {
		text += " --all"
	}
	for i, terms := range [][]string{x.Select.Labels, x.Select.ExcludeLabels} {
		for _, term := range terms {
			text += fmt.Sprintf(" --%s '%s'", []string{"label", "exclude-label"}[i], strings.ReplaceAll(term, "'", `'\''`))
		}
	}
	if x.History != 0 {
		text += " --history " + units.FormatDuration(x.History)
	}
	return text + " " + timingFlags(x)
}

func timingFlags(x catalog.Schedule) string {
	if x.Zone == "" {
		return fmt.Sprintf("--every %s --offset %s --keep %d", units.FormatDuration(x.Every), units.FormatDuration(x.Offset), x.Keep)
	}
	text := fmt.Sprintf("--at %s --time-zone %s", ScheduleSpec(x).At, x.Zone)
	if x.Every != x.Tiers.Interval() {
		text += " --every " + units.FormatDuration(x.Every)
	}
	for i, n := range []int{x.Keep, x.Tiers.Hourly, x.Tiers.Daily, x.Tiers.Weekly, x.Tiers.Monthly, x.Tiers.Yearly} {
		if n > 0 {
			text += fmt.Sprintf(" --keep%s %d", []string{"", "-hourly", "-daily", "-weekly", "-monthly", "-yearly"}[i], n)
		}
	}
	return text
}

// DescribeSchedule is the API's view of a schedule.
func DescribeSchedule(s *catalog.State, x catalog.Schedule) api.Schedule {
	x.Volumes = s.Covered(&x)
	out := api.Schedule{ScheduleSpec: ScheduleSpec(x)}
	_, out.Next = x.Period(time.Now())
	for i, id := range x.Volumes {
		if v := s.VolumeByID(id); v != nil {
			out.Volumes[i] = v.Name
		}
	}
	if x.Select != nil {
		slices.Sort(out.Volumes)
	}
	return out
}

// Schedules implements api.ScheduleService.
func (a *Service) Schedules(ctx context.Context) ([]api.Schedule, error) {
	state, out := a.opt.Catalog.State(), []api.Schedule{}
	for _, x := range state.Schedules {
		out = append(out, DescribeSchedule(&state, x))
	}
	slices.SortFunc(out, func(x, y api.Schedule) int { return strings.Compare(x.Name, y.Name) })
	if len(out) == 0 {
		return out, nil
	}
	for _, node := range fleet.EachNode(ctx, a.opt.Fleet, api.Status{ScheduleErrors: a.Scheduler.Errors()}, fleet.Node.Status) {
		for i := range out {
			out[i].Error = cmp.Or(out[i].Error, node.Value.ScheduleErrors[out[i].Name])
		}
	}
	a.addOpenProblems(ctx, out)
	return out, nil
}

// addOpenProblems marks the schedules whose problem is still open although no node has an error,
// as between a restart or failover and the next attempt.
func (a *Service) addOpenProblems(ctx context.Context, schedules []api.Schedule) {
	problems := sync.OnceValue(func() []api.Problem { return a.opt.BuildOverview(ctx).Problems })
	for i, s := range schedules {
		id := string(api.ProblemScheduleFailing) + ":" + s.Name
		if s.Error == "" && a.opt.Health.IsOpen(id) && slices.ContainsFunc(problems(), func(p api.Problem) bool { return p.ID == id }) {
			schedules[i].Error = "no attempt has succeeded since the last failure"
		}
	}
}

// expiryTimeout bounds how long an unavailable owner delays the creation of a schedule.
const expiryTimeout = 3 * time.Second

// CreateSchedule implements api.ScheduleService.
func (a *Service) CreateSchedule(ctx context.Context, r api.CreateSchedule) (out api.Schedule, err error) {
	var x catalog.Schedule
	create := func(s *catalog.State) (err error) {
		if x, err = ParseSchedule(s, r.ScheduleSpec); err != nil {
			return err
		}
		out = DescribeSchedule(s, x)
		switch has := s.Schedule(x.Name); {
		case has == nil:
		case r.Replace:
			out.Replaced = new(DescribeSchedule(s, *has).ScheduleSpec)
		case !api.IsIdempotent(ctx) || !has.Equal(x):
			covered := fmt.Sprint(ScheduleSpec(*has).Select)
			if has.Select == nil {
				covered = units.Names("volume", DescribeSchedule(s, *has).Volumes)
			}
			return rules.Conflict("schedule %s already exists for %s, and schedule names are global: choose another name, or change it with --replace",
				x.Name, covered).Because(api.ReasonAlreadyExists)
		}
		if err := spare(ctx, s, &x, a.opt.Clock.Latest()); err != nil {
			return err
		}
		return PutSchedule(s, x)
	}
	if !r.DryRun {
		var expired []string
		if create(new(a.opt.Catalog.State().Clone())) == nil { // count them before the scheduler deletes them
			ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
			expired, _ = a.wouldExpire(ctx, x) // only for the report
			cancel()
		}
		_, err = a.opt.Volumes.Update(create)
		out.Expired = len(expired)
		return out, err
	}
	if err = a.opt.Volumes.Refresh(); err == nil {
		err = create(new(a.opt.Catalog.State().Clone()))
	}
	if err == nil {
		out.WouldDelete, err = a.wouldExpire(ctx, x)
		out.Expired = len(out.WouldDelete)
	}
	return out, err
}

// spare exempts the existing snapshots from x for the caller's deletion delay. A new schedule may
// have the name of a deleted one, whose snapshots remain.
func spare(ctx context.Context, s *catalog.State, x *catalog.Schedule, now time.Time) error {
	delay := api.CallerOf(ctx).DeletionDelay
	if delay == 0 {
		return nil
	}
	if has := s.Schedule(x.Name); has != nil && has.Equal(*x) {
		x.Spared = has.Spared
		return nil
	}
	x.Spared = catalog.Spared{Changed: now.Unix(), Until: now.Add(delay).Unix()}
	return rules.Require(s, rules.DeletionDelay)
}

func (a *Service) wouldExpire(ctx context.Context, x catalog.Schedule) (names []string, _ error) {
	const parallel = 16
	x.Volumes = new(a.opt.Catalog.State()).Covered(&x)
	groups := groupsOf(x)
	expired, errs := make([][]api.Snapshot, len(groups)), make([]error, len(groups))
	fleet.ForAll(groups, parallel, func(i int, ids []uuid.UUID) {
		expired[i], errs[i] = a.Scheduler.WouldExpire(ctx, a.group(ids), x, time.Now())
	})
	for _, s := range slices.Concat(expired...) {
		names = append(names, s.Volume+"@"+s.Name)
	}
	return names, cmp.Or(errs...)
}

// ParseSchedule validates a schedule, and resolves its volumes.
func ParseSchedule(s *catalog.State, r api.ScheduleSpec) (x catalog.Schedule, err error) {
	x = catalog.Schedule{
		Name: r.Name, Every: settings.Duration(r.EverySeconds), Offset: settings.Duration(r.OffsetSeconds), Keep: r.Keep,
		Tiers:  catalog.Tiers{Hourly: r.KeepHourly, Daily: r.KeepDaily, Weekly: r.KeepWeekly, Monthly: r.KeepMonthly, Yearly: r.KeepYearly},
		Select: (*catalog.Selection)(r.Select), History: settings.Duration(r.HistorySeconds),
	}
	if x.Tiers != (catalog.Tiers{}) || r.At != "" || r.TimeZone != "" {
		at, err := time.Parse(timeOfDay, cmp.Or(r.At, "00:00"))
		if err != nil {
			return x, rules.Invalid("invalid time of day %.80q: use HH:MM, from 00:00 to 23:59", r.At)
		}
		if x.Offset != 0 {
			return x, rules.Invalid("--offset does not work with tiers or a time zone: give the time of day with --at")
		}
		x.Offset = time.Duration(at.Hour())*time.Hour + time.Duration(at.Minute())*time.Minute
		x.Zone, x.Every = cmp.Or(r.TimeZone, "UTC"), cmp.Or(x.Every, x.Tiers.Interval())
	}
	_, err = x.Rule()
	if err = cmp.Or(x.Check(), err); err != nil {
		return x, rules.Invalid("%w", err)
	}
	switch {
	case x.Select != nil && len(r.Volumes) > 0:
		return x, rules.Invalid("a schedule cannot both name and select volumes: create two schedules")
	case x.Select != nil:
		return x, nil
	case len(r.Volumes) > api.MaxGroup:
		return x, rules.Invalid("named volumes are one consistency group, which cannot have %d: use --label or --prefix, or create several schedules of at most %d", len(r.Volumes), api.MaxGroup)
	}
	x.Volumes, err = findGroup(s, r.Volumes)
	return x, err
}

// PutSchedule adds or replaces a schedule.
func PutSchedule(s *catalog.State, x catalog.Schedule) error {
	err := rules.Require(s, rules.Snapshots)
	if err == nil && (x.Zone != "" || x.Keep > catalog.MaxScheduled) {
		err = rules.Require(s, rules.Tiers)
	}
	if err == nil && x.Select != nil {
		err = rules.Require(s, rules.Selections)
	}
	if err != nil {
		return err
	}
	removeSchedule(s, x.Name)
	if s.Schedules = append(s.Schedules, x); len(s.Schedules) > catalog.MaxSchedules {
		return rules.Conflict("the limit of %d schedules is reached: delete one", catalog.MaxSchedules).Because(api.ReasonLimitReached)
	}
	most := map[uuid.UUID]int{}
	for _, other := range s.Schedules {
		for _, id := range s.Covered(&other) {
			most[id] += other.Most()
		}
	}
	for _, id := range s.Covered(&x) {
		if kept := most[id]; kept > s.ScheduledLimit() {
			return rules.Conflict("the schedules of volume %s would keep %d snapshots: use at most %d in all", s.VolumeByID(id).Name, kept, s.ScheduledLimit()).Because(api.ReasonLimitReached)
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
			return rules.NotFound(`there is no schedule %q: see "isergate snapshot schedule list"`, name).Because(api.ReasonScheduleNotFound)
		}
		removeSchedule(s, name)
		return nil
	})
	return err
}
