package standby

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
)

const lineBytes = 64 << 10

// Status describes the followed site, and this node's share of its volumes. It does no I/O.
func (f *Follower) Status() api.Standby {
	var out api.Standby
	s := f.current.Load()
	if s == nil {
		return out
	}
	state := f.opt.State()
	s.mu.Lock()
	defer s.mu.Unlock()
	out.StandbyHealth = s.health(&state)
	if err := s.polls.Status().Err; err != nil {
		out.Warnings = append(out.Warnings, "cannot read the active site's records: "+err.Error())
	}
	if s.site == nil {
		return out
	}
	out.MirrorOf, out.Unfenced, out.HandedOver, out.Targets = s.site.MirrorOf, s.site.Unfenced(), s.site.HandedOver, len(s.site.Export.Targets)
	out.ReportAgeSeconds, out.TotalVolumes = age(s.reported), len(s.site.Volumes)
	out.Warnings = append(append(out.Warnings, s.site.Warnings()...), s.site.Overlaps(&state)...)
	trashed := map[uuid.UUID]bool{}
	for _, v := range s.site.Volumes {
		trashed[v.ID] = v.Trashed()
	}
	out.TrashedVolumes = out.TotalVolumes - s.site.exportedHere()
	for _, v := range s.volumes {
		x := v.describe(state.Node.String())
		x.Trashed = trashed[v.id]
		out.Volumes = append(out.Volumes, x)
	}
	return out
}

// Health is that part of Status.
func (f *Follower) Health() api.StandbyHealth {
	s := f.current.Load()
	if s == nil {
		return api.StandbyHealth{}
	}
	state := f.opt.State()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.health(&state)
}

func (s *session) health(state *catalog.State) api.StandbyHealth {
	h := s.lag()
	if s.site == nil {
		return h
	}
	obstacles := s.site.Obstacles(state, s.url)
	if access := s.access.Status(); access.Lasting {
		obstacles = append(obstacles, strings.Split(access.Err.Error(), "\n")...)
	}
	h.NotReady = strings.Join(obstacles[:min(len(obstacles), 3)], "; ")
	h.Unpromoted = s.site.HandedOver && len(s.site.Volumes) > 0 && time.Since(s.configured) >= behindAfter && s.polls.Status().Err == nil
	return h
}

func (s *session) lag() api.StandbyHealth {
	behind := func(since time.Time, format string, args ...any) api.StandbyHealth {
		return api.StandbyHealth{Behind: fmt.Sprintf(format, args...), BehindSince: new(since.UTC())}
	}
	heard := cmp.Or(s.reported, s.began)
	switch poll := s.polls.Status(); {
	case failsLong(poll):
		return behind(poll.Since, "cannot read %s: %v", api.ReadableURLs(s.url), poll.Err)
	case s.site != nil && s.site.outdated() != "":
		return behind(heard, "%s", s.site.outdated())
	case s.site != nil && !s.site.HandedOver && time.Since(heard) >= silentAfter:
		return behind(heard, "the active site has stopped reporting: it is down, cannot reach the bucket, or no longer publishes")
	case s.site != nil && s.site.partial() != "":
		return behind(heard, `%s: move them with "isergate bucket repoint", or finish an interrupted repoint or mirror switch`, s.site.partial())
	}
	var worst *volume
	for _, v := range s.volumes {
		if !v.behind.IsZero() && (worst == nil || v.behind.Before(worst.behind)) {
			worst = v
		}
	}
	if worst == nil || time.Since(worst.behind) < behindAfter {
		return api.StandbyHealth{}
	} else if err := worst.logged.Status().Err; err != nil {
		return behind(worst.behind, "cannot follow volume %s: %v", worst.name, err)
	}
	return behind(worst.behind, "the map of volume %s has not caught up with the bucket", worst.name)
}

func (v *volume) describe(node string) api.StandbyVolume {
	out := api.StandbyVolume{
		UUID: v.id.String(), Name: v.name, Node: node, State: "current", HotBytes: int64(v.news.hot.count()) * lineBytes,
	}
	if !v.s.site.HandedOver && v.s.site.outdated() == "" {
		out.LossSeconds, out.LossBytes, out.ReportAgeSeconds = v.news.Lag.Seconds(), v.news.DirtyBytes, age(v.news.at)
	}
	failed := v.logged.Status().Err
	if v.news.Trouble != "" || failed != nil { // the bucket may lack more than the report says
		out.ReportAgeSeconds = nil
	}
	switch err := cmp.Or(failed, v.heard.Status().Err); {
	case err != nil:
		out.State, out.Error = "failing", err.Error()
	case !v.behind.IsZero():
		out.State = "catching_up"
	case v.cold > 0:
		out.State = "warming"
	}
	if v.follower != nil {
		s := v.follower.Status()
		if v.news.WorkingSet != 0 {
			out.HotBytes = s.WorkingSetBytes
		}
		if s.WorkingSetLate && out.State == "current" {
			out.State = "warming"
		}
		if out.LSN, out.CachedBytes = uint64(s.LSN), s.CachedBytes; s.LSN > 0 {
			out.LastWrite = new(s.Time.UTC())
		}
	}
	return out
}

func age(at time.Time) *float64 {
	if at.IsZero() {
		return nil
	}
	return new(time.Since(at).Seconds())
}

// Overlaps names the volumes and targets that a standby has too.
func (s *Site) Overlaps(state *catalog.State) (warnings []string) {
	var held, named, targets []string
	for _, v := range s.Volumes {
		if state.VolumeByID(v.ID) != nil {
			held = append(held, v.Name)
		} else if state.Volume(v.Name) != nil {
			named = append(named, v.Name)
		}
	}
	for _, t := range s.Export.Targets {
		if state.Target(t.Name) != nil {
			targets = append(targets, t.Name)
		}
	}
	if len(held) > 0 {
		warnings = append(warnings, "this site has its own copy of "+units.Names("volume", held)+`, and does not follow that: repeat "isergate standby follow"`)
	}
	if len(named) > 0 {
		warnings = append(warnings, "this site already has the name of "+units.Names("volume", named)+": a promotion appends part of the UUID")
	}
	if len(targets) > 0 {
		warnings = append(warnings, "this site already has "+units.Names("target", targets)+": a promotion keeps its LUNs, and replaces its ACL entries with the published ones")
	}
	return warnings
}
