package view

import (
	"fmt"
	"io"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// Exactly prints a time so that --at selects the same state with it.
func Exactly(t time.Time) string { return t.Local().Format(time.RFC3339Nano) }

func WindowOf(h api.HistoryWindow) string {
	text := FormatSeconds(h.Seconds) + "; reaches back to " + When(new(h.Start.Add(time.Second-1)))
	if h.Start.IsZero() {
		text = FormatSeconds(h.Seconds) + "; not in the bucket yet"
	}
	if !h.NextAt.IsZero() {
		text += "; a token has it shortened to " + FormatSeconds(h.NextSeconds) + " at " + When(&h.NextAt)
	}
	if h.Gaps > 0 {
		text += "; " + units.Count(h.Gaps, "gap")
	}
	if h.ClockStepped {
		text += "; the clock was stepped, so some times are out of order"
	}
	return text
}

// ShortList abbreviates a list of more than four names.
func ShortList(names []string) string {
	if n := len(names); n > 4 {
		names = append(names[:3:3], fmt.Sprintf("%d more", n-3))
	}
	return List(names)
}

func PrintSnapshots(w io.Writer, all []api.Snapshot) {
	Row(w, "SNAPSHOT", "CREATED", "SIZE", "FREES", "LEVEL", "SCHEDULE", "GROUP", "CLONES", "ATTACHED TO")
	trashed := 0
	for _, s := range all {
		if s.Trashed {
			trashed++
			continue
		}
		name := s.Volume + "@" + s.Name
		if s.Deleted {
			name += " (deleted)"
		} else if s.Damage != "" {
			name += " (damaged)"
		} else if s.Retain {
			name += " (retained)"
		}
		frees := "-"
		if s.FreesBytes != nil {
			frees = Size(*s.FreesBytes)
		}
		Row(w, name, When(&s.Created), Size(s.SizeBytes), frees, s.Level, Dash(s.Schedule), Dash(fmt.Sprintf("%.8s", s.Group)), ShortList(s.Clones), Mappings(s.Mappings, false))
	}
	if trashed > 0 {
		fmt.Fprintf(w, "The trash keeps %s: see \"isergate volume list --deleted\".\n", units.Count(trashed, "deleted snapshot"))
	}
}

func OriginOf(o *api.Origin) string {
	if o.Deleted {
		return o.Volume + "@" + o.Snapshot + " (volume deleted)"
	}
	return o.Volume + "@" + o.Snapshot
}
