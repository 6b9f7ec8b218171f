package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // for machines that have none

	"github.com/isergate/isergate/gateway/units"
)

// Destage bounds what is put to the buckets.
type Destage struct {
	// Rate holds outside of the windows, in bytes per second over all volumes; 0: no limit.
	Rate Rate `yaml:"rate"`
	// TimeZone is that of the windows, by its name in the IANA database; empty: the machine's.
	TimeZone string `yaml:"time_zone"`
	// Windows are times of the week with a rate of their own. They do not overlap.
	Windows []Window `yaml:"windows"`
	// zone is TimeZone's, once it was looked up.
	zone *time.Location `yaml:"-"`
}

// Rate is a number of bytes per second; 0 is no limit.
type Rate int64

// minRate lets an object of the usual size pass in about two minutes.
const minRate = Rate(64 * units.KiB)

// RateSyntax is what ParseRate reads.
const RateSyntax = "SIZE/s, or unlimited"

var (
	bitRate = regexp.MustCompile(`^(.*?)(?:(?i:bits?/s)|bps)$`)
	// ambiguousRate looks like bits, and has always been read as bytes.
	ambiguousRate = regexp.MustCompile(`([0-9.]+ ?[kKmMgG])b/s`)
)

// ParseRate reads RateSyntax, or bits per second as in 100Mbit/s and 1Gbps.
func ParseRate(text string) (Rate, error) {
	if strings.EqualFold(text, "unlimited") || text == "0" {
		return 0, nil
	}
	number, ok := strings.CutSuffix(text, "/s")
	size, err := units.ParseSizeUp(number)
	if bits := bitRate.FindStringSubmatch(text); bits != nil {
		size, err = units.ParseSizeUp(bits[1] + "B")
		size, ok = size/8, true
	}
	if !ok || err != nil {
		return 0, fmt.Errorf("invalid rate %q: use a value such as 50MiB/s, 400Mbit/s or unlimited", text)
	}
	if r := Rate(size); r >= minRate {
		return r, nil
	}
	return 0, fmt.Errorf("%s is less than the minimum of %s", text, minRate)
}

// String is the inverse of ParseRate.
func (r Rate) String() string {
	if r == 0 {
		return "unlimited"
	}
	return units.Size(r).String() + "/s"
}

// Window is a time that comes again each week.
type Window struct {
	days     [7]bool // by time.Weekday, of the beginning
	from, to int     // minutes of the day, by the clock on the wall; to <= from: of the next day
	rate     Rate
	text     string
}

// WindowSyntax is what ParseWindow reads.
const WindowSyntax = "DAYS HH:MM-HH:MM RATE, for example mon-fri 08:00-18:00 50MiB/s"

var dayNames = [7]string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

// ParseWindow reads WindowSyntax. DAYS are daily, or days and ranges of days with commas between; the end of the day is 24:00, and a window whose end is not after its
// beginning ends on the next day.
func ParseWindow(text string) (Window, error) {
	parts := strings.Fields(text)
	if len(parts) != 3 {
		return Window{}, fmt.Errorf("invalid window %q: write %s", text, WindowSyntax)
	}
	w := Window{text: parts[0] + " " + parts[1]}
	from, to, ok := strings.Cut(parts[1], "-")
	if !ok {
		return Window{}, fmt.Errorf("window %q: invalid time %q: write %s", text, parts[1], WindowSyntax)
	}
	var errs [4]error
	errs[0] = w.parseDays(strings.ToLower(parts[0]))
	w.from, errs[1] = minuteOf(from)
	w.to, errs[2] = minuteOf(to)
	w.rate, errs[3] = ParseRate(parts[2])
	if err := errors.Join(errs[:]...); err != nil {
		return Window{}, fmt.Errorf("window %q: %s", text, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	switch w.from {
	case w.to:
		return Window{}, fmt.Errorf("window %q: start and end are equal: use another end, or 00:00-24:00 for the whole day", text)
	case dayMinutes:
		return Window{}, fmt.Errorf("window %q: it begins at the end of the day: write 00:00-%s and the next day", text, to)
	}
	return w, nil
}

const dayMinutes = 24 * 60

func (w *Window) parseDays(text string) error {
	if text == "daily" {
		text = "sun-sat"
	}
	day := func(name string) (int, error) {
		for i, d := range dayNames {
			if d == name {
				return i, nil
			}
		}
		return 0, fmt.Errorf("invalid day %q: use mon, tue, wed, thu, fri, sat, sun, ranges like mon-fri, or daily", name)
	}
	for _, part := range strings.Split(text, ",") {
		first, last, ok := strings.Cut(part, "-")
		if !ok {
			last = first
		}
		a, err := day(first)
		if err != nil {
			return err
		}
		b, err := day(last)
		if err != nil {
			return err
		}
		for ; ; a = (a + 1) % 7 {
			if w.days[a] {
				return fmt.Errorf("%s is listed twice", dayNames[a])
			}
			if w.days[a] = true; a == b {
				break
			}
		}
	}
	return nil
}

// minuteOf reads HH:MM, 24:00 included.
func minuteOf(text string) (int, error) {
	var h, m int
	if len(text) != 5 || text[2] != ':' || strings.Trim(text[:2]+text[3:], "0123456789") != "" {
		return 0, fmt.Errorf("invalid time %q: write HH:MM", text)
	}
	h, m = int(text[0]-'0')*10+int(text[1]-'0'), int(text[3]-'0')*10+int(text[4]-'0')
	if m > 59 || h > 24 || h == 24 && m > 0 {
		return 0, fmt.Errorf("invalid time %q: use 00:00 to 24:00", text)
	}
	return h*60 + m, nil
}

// spans calls f for each time of the week that the window covers, in minutes from Sunday 00:00; one that goes over the end of the week is in two parts.
func (w *Window) spans(f func(from, to int)) {
	length := w.to - w.from
	if length <= 0 {
		length += dayMinutes
	}
	for d, on := range w.days {
		if !on {
			continue
		}
		from := d*dayMinutes + w.from
		to := from + length
		f(from, min(to, 7*dayMinutes))
		if to > 7*dayMinutes {
			f(0, to-7*dayMinutes)
		}
	}
}

// Limit is the rate that holds at some time.
type Limit struct {
	Rate   Rate
	Window string    // what chose it; empty: none of the windows
	Until  time.Time // when another may hold, at most a week ahead
}

// At returns what holds at t. It goes by the clock on the wall alone, so that one that is set shows at once. In the hour that a
// change of daylight saving time repeats, or leaves out, the wall's word counts.
func (d *Destage) At(t time.Time) Limit {
	t = t.In(d.location())
	minute := int(t.Weekday())*dayMinutes + t.Hour()*60 + t.Minute()
	limit, next := Limit{Rate: d.Rate}, minute+7*dayMinutes
	for i := range d.Windows {
		w := &d.Windows[i]
		w.spans(func(from, to int) {
			if from <= minute && minute < to {
				limit.Rate, limit.Window = w.rate, w.text
			}
			for _, at := range [...]int{from, to} {
				if at <= minute {
					at += 7 * dayMinutes
				}
				next = min(next, at)
			}
		})
	}
	ahead := next - int(t.Weekday())*dayMinutes
	limit.Until = time.Date(t.Year(), t.Month(), t.Day(), 0, ahead, 0, 0, t.Location())
	return limit
}

func (d *Destage) location() *time.Location {
	if d.zone == nil {
		return time.Local
	}
	return d.zone
}

// complete checks the windows against each other.
func (d *Destage) complete(fault faultFunc) {
	if d.TimeZone != "" {
		zone, err := time.LoadLocation(d.TimeZone)
		if err != nil || d.TimeZone == "Local" {
			fault("destage.time_zone", "invalid time zone %q: use a value such as Europe/Berlin or UTC", d.TimeZone)
		} else {
			d.zone = zone
		}
	}
	type span struct {
		from, to int
		window   int
	}
	var all []span
	for i := range d.Windows {
		w := &d.Windows[i]
		clash := -1
		w.spans(func(from, to int) {
			for _, s := range all {
				if from < s.to && s.from < to {
					clash = s.window
				}
			}
			all = append(all, span{from, to, i})
		})
		if clash == i {
			fault("destage.windows", "%q overlaps with itself", w.text)
		} else if clash >= 0 {
			fault("destage.windows", "%q and %q overlap: change one of them", d.Windows[clash].text, w.text)
		}
	}
}
