package main

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
)

// Who gets in is told as it is, the demo's target included.
func TestStatusTellsAccess(t *testing.T) {
	for _, c := range []struct {
		s    api.Status
		text string
	}{
		{api.Status{}, "Access by ACL entry\n"},
		{api.Status{Open: true}, "Access open to every initiator\n"},
		{api.Status{OpenTargets: []string{gateway.DemoTarget}}, "Access by ACL entry, but open to every initiator: " + gateway.DemoTarget + "\n"},
	} {
		var out strings.Builder
		printStatus(&out, c.s, api.Health{}, true)
		if text := strings.ReplaceAll(out.String(), "\t", " "); !strings.Contains(text, c.text) {
			t.Errorf("missing %q in\n%s", c.text, text)
		}
	}
}

// A line of the status can be read, however much there is to say, and the events say all of it.
func TestStatusIsShort(t *testing.T) {
	long := strings.Repeat("why it failed in so many words: ", 50)
	s := api.Status{ContractUnmet: strings.Fields(long), Events: []api.Event{{Type: "destage_failing", Text: long}}}
	var out strings.Builder
	printStatus(&out, s, api.Health{Problems: []api.Problem{{Summary: long}}}, true)
	for line := range strings.Lines(out.String()) {
		if n := utf8.RuneCountInString(line); n > 300 || n > 250 && !strings.HasSuffix(line, "…\n") {
			t.Errorf("%d characters: %s", n, line)
		}
	}
	if !strings.HasSuffix(eventLine(s.Events[0]), long) {
		t.Error("an event is cut")
	}
	for text, want := range map[string]string{"a b c": "a b c", "äöüäöü": "äöüä…", "one two": "one…"} {
		if got := shorten(text, 5); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// What the deletion of a fenced volume loses is named.
func TestDeletionTellsLoss(t *testing.T) {
	for _, c := range []struct {
		v     api.Volume
		purge bool
		text  string
	}{
		{api.Volume{State: "available"}, false, "Volume v deleted; the bucket keeps it."},
		{api.Volume{State: "available", DirtyBytes: 4096}, false, "Volume v deleted; the bucket keeps it."}, // they were brought there first
		{api.Volume{BucketDownSince: new(time.Now())}, false, "Volume v deleted. Its bucket was unreachable; if that is lost, only what a mirror or copy has remains."},
		{api.Volume{State: "fenced"}, false, "Volume v deleted; the bucket keeps it."},
		{api.Volume{State: "fenced", DirtyBytes: 4096}, false, "Volume v deleted here; the bucket keeps the newer owner's data. 4 KiB that only this node's journal held are lost."},
		{api.Volume{State: "fenced", DirtyBytes: 4096}, true, "Volume v deleted and its objects purged."},
	} {
		if text := deleted("v", c.v, c.purge); text != c.text {
			t.Errorf("%q, want %q", text, c.text)
		}
	}
}

// An inspection that takes long says how far it is.
func TestInspectionTellsProgress(t *testing.T) {
	var read gateway.ReadSoFar
	read.Reads.Store(1)
	read.Bytes.Store(3 << 20)
	if text := inspected(&read); text != "inspect: 1 read from the bucket so far, 3 MiB" {
		t.Error(text)
	}
}

func TestForecastInWords(t *testing.T) {
	p := func(x float64) *float64 { return &x }
	for want, f := range map[string]api.Forecast{
		"all acknowledged writes are in the bucket": {},
		"a loss of this node would lose the last 1h30m; full in 2h5m at this rate, then writes wait (written 1 MiB/s, uploaded 0 B/s)": {
			RPOSeconds: 5400, WriteBytesPerSecond: p(1 << 20), DestageBytesPerSecond: p(0), FullInSeconds: p(7510)},
		"a loss of this node would lose the last 42s; drained in 3 days at this rate (written 0 B/s, uploaded 2 KiB/s)": {
			RPOSeconds: 42.4, WriteBytesPerSecond: p(0), DestageBytesPerSecond: p(2048), DrainedInSeconds: p(3 * 86400)},
		"all acknowledged writes are in the bucket (written 10 B/s, uploaded 10 B/s)": {WriteBytesPerSecond: p(10), DestageBytesPerSecond: p(10), DrainedInSeconds: p(0)},
	} {
		if got := forecast(f, "this node"); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	at := time.Date(2026, 11, 30, 18, 0, 0, 0, time.FixedZone("", 3600))
	for want, l := range map[string]api.DestageLimit{
		"unlimited": {},
		"50 MiB/s until 2026-11-30 18:00 +01:00 Europe/Berlin (mon-fri 08:00-18:00)": {BytesPerSecond: 50 << 20, Window: "mon-fri 08:00-18:00", Until: &at, TimeZone: "Europe/Berlin"},
		"unlimited until 2026-11-30 18:00 +01:00":                                    {Until: &at},
	} {
		if got := destageLimit(l); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
