package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/isergate/isergate/gateway/units"
)

// longDurations are the keys whose values are usually days or longer.
var longDurations = []string{
	"deletion_delay", "gc.min_age", "gc.keep_tombstones", "scrub.interval", "scrub.read_period", "scrub.recovery_interval",
}

// IsLongDuration reports whether the value of a key is usually days or longer.
func IsLongDuration(key string) bool { return slices.Contains(longDurations, key) }

// RateWarning returns a warning if text has a rate, such as "100Mb/s", that may be meant as bits,
// and otherwise "".
func RateWarning(text string) string {
	m := ambiguousRate.FindStringSubmatch(text)
	if m == nil {
		return ""
	}
	return fmt.Sprintf("%s is read as bytes per second: write %[2]sB/s for bytes, or %[2]sbit/s for bits", m[0], m[1])
}

// warn names no line, because the value may come from a command rather than a file.
func (p *parser) warn(key, text string) {
	if text != "" {
		p.warnings = append(p.warnings, key+": "+text)
	}
}

// warnOfBits checks a rate, alone or in a list of windows.
func (p *parser) warnOfBits(key string, node *yaml.Node) {
	for _, n := range append([]*yaml.Node{node}, node.Content...) {
		p.warn(key, RateWarning(n.Value))
	}
}

func (p *parser) warnOfMonths(key string, node *yaml.Node) {
	if IsLongDuration(key) {
		p.warn(key, units.MonthsWarning(node.Value))
	}
}

// warnOfSpaces does not quote the value, which may be a secret.
func (p *parser) warnOfSpaces(key string, node *yaml.Node) {
	if key != "encryption.key_command" && strings.TrimSpace(node.Value) != node.Value {
		p.warn(key, "the value has a leading or trailing space, which counts as part of it")
	}
}
