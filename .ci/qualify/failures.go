package main

import (
	"regexp"
	"slices"
	"strings"
)

// failureLines each have a group that names what failed.
var failureLines = []*regexp.Regexp{
	regexp.MustCompile(`--- FAIL: (\S+)`),
	regexp.MustCompile(`^(failing seeds: .*)`),               // of .ci/campaign
	regexp.MustCompile(`^(?:\[\S+\] )?(panic: .{0,100})`),    // outside a test's goroutine, it fails no test
	regexp.MustCompile(`^FAIL (\S+) +\d+ s, CPU`),            // a step of .ci/test
	regexp.MustCompile(`^\| (.*) \| \S+ \| \*\*nobody\*\*:`), // a planted bug that no test noticed
}

// failures names everything that failed in a log. It leaves out a test whose subtests it names.
func failures(log string) (names []string) {
	for line := range strings.Lines(log) {
		for _, pattern := range failureLines {
			if m := pattern.FindStringSubmatch(line); m != nil && !slices.Contains(names, m[1]) {
				names = append(names, m[1])
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(parent string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, parent+"/") })
	})
}
