package health

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// tell evaluates every 2 s for a time, and returns the events.
func tell(length time.Duration, present func(at time.Duration) bool) (events []event, stories map[string]*story) {
	stories = map[string]*story{}
	start := time.Unix(1e9, 0)
	var since time.Time
	for at := time.Duration(0); at < length; at += 2 * time.Second {
		var problems []api.Problem
		if !present(at) {
			since = start.Add(at + 2*time.Second)
		} else {
			problems = []api.Problem{{ID: "p", Title: "Title", Severity: api.SeverityWarning, Since: since}}
		}
		events = append(events, continueStories(&api.Overview{Time: start.Add(at)}, stories, problems)...)
	}
	return events, stories
}

func TestProblemLeavesTwoEvents(t *testing.T) {
	for lasted, want := range map[time.Duration]string{2 * time.Second: "lasted 2s", 90 * time.Second: "lasted 1m30s"} {
		events, stories := tell(time.Hour, func(at time.Duration) bool { return at >= time.Minute && at < time.Minute+lasted })
		if len(events) != 2 || events[0].kind != "problem_opened" || !strings.HasSuffix(events[1].text, want) || len(stories) > 0 {
			t.Errorf("%v: events %+v, stories %v", lasted, events, stories)
		}
	}
}

func TestFlappingCannotFloodTheEvents(t *testing.T) {
	const day = 24 * time.Hour
	for _, period := range []time.Duration{4 * time.Second, 30 * time.Second, 5 * time.Minute, 10 * time.Minute} {
		events, _ := tell(day+3*time.Hour, func(at time.Duration) bool { return at < day && at%period == 2*time.Second })
		for i, e := range events {
			if opens := e.kind == "problem_opened"; opens != (i%2 == 0) {
				t.Fatalf("every %v: event %d is %+v", period, i, e)
			}
		}
		if n := len(events); n > 10 || n%2 != 0 || !strings.HasSuffix(events[n-1].text, " episodes") {
			t.Errorf("every %v: %d events, ending with %+v", period, n, events[n-1])
		}
	}
}

func TestClosingEventNamesTheHostsOfAllEpisodes(t *testing.T) {
	stories, now := map[string]*story{}, time.Unix(1e9, 0)
	var events []event
	for _, host := range []string{"web", "", "db", "", "", "", ""} {
		var problems []api.Problem
		if host != "" {
			problems = []api.Problem{{ID: "p", Hosts: []string{host}}}
		}
		now = now.Add(4 * time.Second)
		events = append(events, continueStories(&api.Overview{Time: now}, stories, problems)...)
	}
	if len(events) != 2 || !strings.HasSuffix(events[1].text, "8s in 2 episodes, for hosts db and web") {
		t.Errorf("events %+v", events)
	}
}
