package units

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestParseTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 12, 26, 14, 0, 0, 0, berlin)
	for text, want := range map[string]string{
		"10m": "2026-12-26T12:50:00Z", "1h 30min ago": "2026-12-26T11:30:00Z", "-1d": "2026-12-25T13:00:00Z",
		"13:05": "2026-12-26T12:05:00Z", "9:05:30": "2026-12-26T08:05:30Z", "2026-07-01 13:05": "2026-07-01T11:05:00Z",
		"2026-12-26t13:05:09.000000001+02:00": "2026-12-26T11:05:09.000000001Z", "2026-12-26 13:05:09 UTC": "2026-12-26T13:05:09Z",
		"2026-12-26 13:05:09 -0500": "2026-12-26T18:05:09Z", "2026-10-25 03:00": "2026-10-25T02:00:00Z",
		"2026-10-25 02:30": "ambiguous", "2026-03-29 02:30": "skipped",
		"2026-12-26 10:39:06.000000+01": "T09:39:06Z", "2026-12-26T10:39:06+0100": "T09:39:06Z", "Sat 2026-12-26 10:39:06 CET": "T09:39:06Z",
		"20261226T093906Z": "T09:39:06Z", "@1798364346": "2026-12-27T09:39:06Z", "2026-10-25 02:30 CEST": "T00:30:00Z",
		"@1798364346000": "invalid", "Mon 2026-12-26 10:39": "Saturday", "2026-07-01 13:05 CET": "invalid", "1:05 PM": "invalid",
		"": "invalid", "2026-12-26": "invalid", "10": "invalid", "25:00": "invalid", "2026-12-26 13:05 EST": "invalid", "--5m": "invalid",
	} {
		at, err := ParseTime(text, now)
		got := at.UTC().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParseTime(f *testing.F) {
	for _, text := range []string{"10m ago", "13:05", "2026-12-26T12:05:00.5Z", "2026-12-26 13:05 +0100"} {
		f.Add(text)
	}
	now := time.Date(2026, 12, 26, 14, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := ParseTime(text, now); err == nil {
			if again, err := ParseTime(at.Format(time.RFC3339Nano), now); err != nil || !again.Equal(at) {
				t.Errorf("%q is %s, which reads back as %s, %v", text, at, again, err)
			}
		}
	})
}

func TestUnknownTZIsRefused(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	time.Local = time.FixedZone("UTC", 0) // Go's fallback
	for tz, refused := range map[string]bool{"CET-1CEST": true, "UTC+2": true, "UTC0": false, ":Etc/UTC": false, "": false} {
		t.Setenv("TZ", tz)
		if _, err := ParseTime("2026-12-26 13:05", time.Now()); (err != nil) != refused {
			t.Errorf("TZ=%s: %v", tz, err)
		}
		if _, err := ParseTime("2026-12-26 13:05+01:00", time.Now()); err != nil {
			t.Errorf("TZ=%s, with an offset: %v", tz, err)
		}
	}
}
