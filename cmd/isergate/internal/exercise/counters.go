package exercise

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
)

// Each driver names its counters in its own way, so they are classified by the words in their names.
var (
	// Every logout flushes the posted receives, which these counters include.
	flushCounter      = regexp.MustCompile(`(?i)cqe_error|flush|wrfe`)
	congestionCounter = regexp.MustCompile(`(?i)cnp|ecn|xmit_wait|slow_restart`)
	errorCounter      = regexp.MustCompile(`(?i)error|err$|discard|drop|retrans|retry|nak|rnr|timeout|^rto$|out.of.|oos|dup|missing|invalid|exceed|` +
		`mismatch|no_perm|oflow|unsup|unaligned|truncated|noroutes|downed|crc|^[rs]q_num_|cqovf`)
)

// narrowCounters has the maximum of the standard error counters that have fewer than 16 bits.
var narrowCounters = map[string]uint64{
	"local_link_integrity_errors": 15, "excessive_buffer_overrun_errors": 15,
	"link_error_recovery": 255, "link_downed": 255, "port_xmit_constraint_errors": 255, "port_rcv_constraint_errors": 255,
}

// counterChange is what happened to the counters of a port.
type counterChange struct {
	errors, congestion map[string]uint64 // the rise of each
	unknown            []string          // error counters whose rise cannot be told, each with the reason
}

func compareCounters(before, after map[string]uint64) counterChange {
	c := counterChange{errors: map[string]uint64{}, congestion: map[string]uint64{}}
	for _, file := range slices.Sorted(maps.Keys(before)) {
		group, name, _ := strings.Cut(file, "/")
		first := before[file]
		last, readable := after[file]
		// The standard counters stop at their maximum.
		full := group == "counters" && first == cmp.Or(narrowCounters[name], 1<<16-1)
		switch {
		case flushCounter.MatchString(name):
		case congestionCounter.MatchString(name):
			if readable && last >= first {
				c.congestion[name] += last - first
			}
		case !errorCounter.MatchString(name):
		case !readable:
			c.unknown = append(c.unknown, name+" became unreadable")
		case last < first:
			c.unknown = append(c.unknown, name+" was reset")
		case full && last == first:
			c.unknown = append(c.unknown, name+" is stuck at its maximum")
		default:
			c.errors[name] += last - first
		}
	}
	return c
}

func (c counterChange) finding(check string) doctor.Finding {
	f := doctor.Finding{Check: check, Result: doctor.OK, Detail: "no rise in " + units.Count(len(c.errors), "error counter")}
	switch risen := listRises(c.errors); {
	case risen != "":
		f.Result, f.Detail = doctor.Warning, strings.Join(append([]string{"errors during the run: " + risen}, c.unknown...), "; ")
		f.Remedy = "check the cable, the MTU and the flow control along the path; the counters include other traffic on the port"
	case len(c.unknown) > 0:
		f.Result, f.Detail = NotTested, strings.Join(c.unknown, "; ")+"; no other error counter rose"
	case len(c.errors) == 0:
		f.Result, f.Detail = NotTested, "the driver has no error counters"
	}
	congestion := listRises(c.congestion)
	if congestion != "" {
		f.Detail += "; congestion: " + congestion
	}
	return f
}

// listRises returns "" if no counter rose.
func listRises(rises map[string]uint64) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(rises)) {
		if rises[name] > 0 {
			list = append(list, fmt.Sprintf("%s +%d", name, rises[name]))
		}
	}
	return strings.Join(list, ", ")
}
