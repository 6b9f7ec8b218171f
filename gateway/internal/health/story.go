package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/units"
)

// Each warning and critical problem leaves one event when it opens, and one when it closes. It counts as
// closed once it has stayed away for a while, and that while grows each time it comes back soon. So a
// problem that flaps leaves a few pairs of events, each of which covers many episodes.

const (
	firstCalm = hold
	calmStep  = 6 // times as long after each relapse
	lastCalm  = time.Hour
	// relapseWithin is how long after the closing event a new opening counts as a relapse, at least.
	relapseWithin = 10 * time.Minute
)

// story is the record of a problem's events. It is in the ledger, so any coordinator continues it.
type story struct {
	Title    string        `json:"title"`
	Volume   uuid.UUID     `json:"volume,omitzero"` // if the problem has only one
	Since    time.Time     `json:"since"`           // of the current episode
	Lasted   time.Duration `json:"lasted_ns"`       // in the episodes before it
	Episodes int           `json:"episodes"`
	Ended    time.Time     `json:"ended,omitzero"` // zero while the problem is present
	Calm     time.Duration `json:"calm_ns"`
	Told     bool          `json:"told,omitempty"` // the closing event is out
	// Hosts has those of all episodes, up to maxNamed. The opening event names only the first ones.
	Hosts []string `json:"hosts,omitempty"`
}

// event is what a change of the stories has to emit once it is saved.
type event struct {
	severity, kind string
	volume         uuid.UUID
	text           string
}

// narrator keeps the stories under one prefix in line with the problems.
type narrator struct {
	m      *Monitor
	store  Store
	prefix string
}

// step takes the problems of an evaluation. held reports whether a problem has lasted for hold.
func (n narrator) step(ctx context.Context, o *api.Overview, problems []api.Problem, held func(id string) bool) {
	stories := map[string]*story{}
	for key, value := range n.store.Records(n.prefix) {
		if s := decode[story](value); s != nil {
			stories[strings.TrimPrefix(key, n.prefix)] = s
		}
	}
	problems = slices.DeleteFunc(slices.Clone(problems), func(p api.Problem) bool {
		known := stories[p.ID] != nil && !stories[p.ID].Told
		return p.Severity == api.SeverityNotice || routine(p.Code) && !known && !held(p.ID)
	})
	events := continueStories(o, stories, problems)
	if saveRecords(ctx, n.store, n.prefix, stories) {
		for _, e := range events {
			n.m.opt.Events.Emit(e.severity, e.kind, e.volume, e.text)
		}
	}
}

// routine reports whether every move of a volume, or every start of a node, passes through a problem.
func routine(code api.ProblemCode) bool {
	return code == api.ProblemVolumeNotServed || code == api.ProblemContractUnmet || code == api.ProblemNoQuorum
}

func continueStories(o *api.Overview, stories map[string]*story, problems []api.Problem) (events []event) {
	present := map[string]bool{}
	for i := range problems {
		p := &problems[i]
		present[p.ID] = true
		switch s := stories[p.ID]; {
		case s == nil || s.Told:
			calm := firstCalm
			if s != nil {
				calm = min(calmStep*s.Calm, lastCalm)
			}
			s = &story{Title: p.Title, Volume: onlyVolume(o, p), Since: cmp.Or(p.Since, o.Time), Episodes: 1, Calm: calm}
			stories[p.ID], events = s, append(events, s.opening(p))
		case !s.Ended.IsZero():
			began := o.Time
			if p.Since.After(s.Ended) { // otherwise it is still that of the former episode
				began = p.Since
			}
			s.Lasted, s.Since, s.Ended = s.Lasted+s.Ended.Sub(s.Since), began, time.Time{}
			s.Episodes++
		}
		stories[p.ID].addHosts(p.Hosts)
	}
	for _, id := range slices.Sorted(maps.Keys(stories)) {
		switch s := stories[id]; {
		case present[id]:
		case s.Ended.IsZero():
			s.Ended = o.Time
		case !s.Told && o.Time.Sub(s.Ended).Abs() >= s.Calm:
			s.Told, events = true, append(events, s.closing(id))
		case o.Time.Sub(s.Ended).Abs() >= s.Calm+max(s.Calm, relapseWithin):
			delete(stories, id)
		}
	}
	return events
}

func (s *story) addHosts(hosts []string) {
	for _, host := range hosts {
		if i, found := slices.BinarySearch(s.Hosts, host); !found && len(s.Hosts) < maxNamed {
			s.Hosts = slices.Insert(s.Hosts, i, host)
		}
	}
}

func onlyVolume(o *api.Overview, p *api.Problem) uuid.UUID {
	for i := range o.Volumes {
		if len(p.Volumes) == 1 && o.Volumes[i].Name == p.Volumes[0] {
			id, _ := uuid.Parse(o.Volumes[i].UUID) // the catalogue has made it
			return id
		}
	}
	return uuid.Nil
}

func (s *story) opening(p *api.Problem) event {
	severity := "warning"
	if p.Severity == api.SeverityCritical {
		severity = "error"
	}
	return event{severity, "problem_opened", s.Volume, fmt.Sprintf("%s: %s", p.ID, p.Summary)}
}

func (s *story) closing(id string) event {
	length := units.FormatDuration(max(s.Lasted+s.Ended.Sub(s.Since), time.Second).Round(time.Second))
	if s.Episodes > 1 {
		length += fmt.Sprintf(" in %d episodes", s.Episodes)
	}
	if len(s.Hosts) > 0 {
		length += ", for " + paths.HostNames(s.Hosts)
	}
	return event{"info", "problem_closed", s.Volume, fmt.Sprintf("%s: %q ended at %s, and lasted %s", id, s.Title, s.Ended.UTC().Format(time.RFC3339), length)}
}
