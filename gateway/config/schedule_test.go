package config

import (
	"strings"
	"testing"
	"time"
)

func schedule(t *testing.T, text string) *Destage {
	t.Helper()
	c, lines, faults := Parse([]byte("destage:\n" + text))
	faults = append(faults, c.Complete()...)
	for _, f := range faults {
		t.Errorf("line %d: %s: %s", lines[f.Key], f.Key, f.Text)
	}
	return &c.Destage
}

func TestSchedule(t *testing.T) {
	d := schedule(t, `
  rate: 200MiB/s
  time_zone: Europe/Berlin
  windows:
    - mon-fri 08:00-18:00 50MiB/s
    - fri,sat 22:00-06:00 unlimited
    - sun 12:00-24:00 1GB/s
`)
	for _, c := range []struct {
		at, rate, window, until string
	}{
		{"2026-11-30 07:59", "200MiB/s", "", "2026-11-30 08:00"}, // Monday
		{"2026-11-30 08:00", "50MiB/s", "mon-fri 08:00-18:00", "2026-11-30 18:00"},
		{"2026-11-30 17:59", "50MiB/s", "mon-fri 08:00-18:00", "2026-11-30 18:00"},
		{"2026-11-30 18:00", "200MiB/s", "", "2026-12-01 08:00"},
		{"2026-12-04 23:30", "unlimited", "fri,sat 22:00-06:00", "2026-12-05 06:00"},
		{"2026-12-05 06:00", "200MiB/s", "", "2026-12-05 22:00"},
		{"2026-12-06 05:59", "unlimited", "fri,sat 22:00-06:00", "2026-12-06 06:00"}, // over the end of the week
		{"2026-12-06 23:59", "1000000000B/s", "sun 12:00-24:00", "2026-12-07 00:00"},
		{"2026-12-07 00:00", "200MiB/s", "", "2026-12-07 08:00"},
		{"2026-03-29 12:30", "1000000000B/s", "sun 12:00-24:00", "2026-03-30 00:00"}, // the clocks went forward at night
		{"2026-10-25 11:59", "200MiB/s", "", "2026-10-25 12:00"},                     // and back
	} {
		at, err := time.ParseInLocation("2006-01-02 15:04", c.at, d.location())
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []time.Time{at, at.UTC()} {
			l := d.At(at)
			if l.Rate.String() != c.rate || l.Window != c.window || l.Until.Format("2006-01-02 15:04") != c.until {
				t.Errorf("%s: %+v, %s", c.at, l, l.Rate)
			}
		}
	}
	if l := schedule(t, "  rate: 1MiB/s\n").At(time.Now()); l.Rate != 1<<20 || l.Window != "" || l.Until.Before(time.Now().Add(6*24*time.Hour)) {
		t.Errorf("%+v", l)
	}
	if l := schedule(t, "  windows: daily 00:00-24:00 2MiB/s\n").At(time.Now()); l.Rate != 2<<20 {
		t.Errorf("%+v", l)
	}
	if l := schedule(t, "  rate: unlimited\n").At(time.Now()); l.Rate != 0 {
		t.Errorf("%+v", l)
	}
}

func TestBadSchedules(t *testing.T) {
	for text, want := range map[string]string{
		"rate: 50MiB":                             `invalid rate "50MiB"`,
		"rate: 0/s":                               "less than the minimum of 64KiB/s",
		"rate: 1KiB/s":                            "less than the minimum of 64KiB/s",
		"rate: fast":                              "invalid rate",
		"time_zone: Here":                         `invalid time zone "Here"`,
		"windows: [mon-fri 08:00-18:00]":          `invalid window "mon-fri 08:00-18:00": write DAYS HH:MM-HH:MM RATE`,
		"windows: [mon-fry 08:00-18:00 1MiB/s]":   `invalid day "fry"`,
		`windows: ["mon,mon 08:00-18:00 1MiB/s"]`: "mon is listed twice",
		"windows: [mon 8:00-18:00 1MiB/s]":        `invalid time "8:00"`,
		"windows: [mon 08:00-24:01 1MiB/s]":       `invalid time "24:01": use 00:00 to 24:00`,
		"windows: [mon 08:00 1MiB/s]":             `invalid time "08:00"`,
		"windows: [mon 08:00-08:00 1MiB/s]":       "use another end, or 00:00-24:00",
		"windows: [mon 24:00-08:00 1MiB/s]":       "write 00:00-08:00 and the next day",
		"windows: [mon-wed 08:00-18:00 1MiB/s, tue 17:00-19:00 2MiB/s]": `"mon-wed 08:00-18:00" and "tue 17:00-19:00" overlap`,
		"windows: [sat 22:00-06:00 1MiB/s, sun 05:59-06:00 2MiB/s]":     "overlap",
		"windows: [mon-tue 08:00-08:00 1MiB/s, {a: b}]":                 "takes a list of DAYS",
		"windows: {mon: 1}":                   "takes a list of DAYS",
		"windows: [mon-fri 08:00-18:00 fast]": "invalid rate",
		"windows: [mon-tu 8-18 no]":           `invalid day "tu"`,
	} {
		c, lines, faults := Parse([]byte("destage:\n  " + text + "\n"))
		faults = append(faults, c.Complete()...)
		found := false
		for _, f := range faults {
			line := max(f.Line, lines[f.Key])
			found = found || strings.Contains(f.Text, want) && strings.HasPrefix(f.Key, "destage.") && line == 2
		}
		if !found {
			t.Errorf("%s: %v", text, faults)
		}
	}
}

func FuzzWindow(f *testing.F) {
	f.Add("mon-fri 08:00-18:00 50MiB/s")
	f.Add("sat,sun 22:00-06:00 unlimited")
	f.Add("daily 00:00-24:00 1GB/s")
	f.Fuzz(func(t *testing.T, text string) {
		w, err := ParseWindow(text)
		if err != nil {
			return
		}
		d := Destage{Windows: []Window{w}}
		d.complete(func(string, string, ...any) {})
		now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
		covered := 0
		w.spans(func(from, to int) {
			if from < 0 || to > 7*dayMinutes || from >= to {
				t.Errorf("%q: %d to %d", text, from, to)
			}
			covered += to - from
		})
		if l := d.At(now); covered == 0 || covered > 7*dayMinutes*2 || !l.Until.After(now) {
			t.Errorf("%q: %d minutes, %+v", text, covered, l)
		}
	})
}
