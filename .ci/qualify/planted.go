package main

import (
	"regexp"
	"slices"
)

// plantedTests holds the packages and the patterns for -run that occur in the source of the planted
// bugs. Any pattern may be meant for any of the packages.
type plantedTests struct {
	dirs     []string
	patterns []*regexp.Regexp
}

var (
	quotedPackage = regexp.MustCompile(`"\./([\w/-]+)"`)
	quotedPattern = regexp.MustCompile("[\"`](\\^?\\(?Test[^\"`/]+)")
)

func (p *plantedTests) add(source string) {
	for _, m := range quotedPackage.FindAllStringSubmatch(source, -1) {
		p.dirs = append(p.dirs, m[1])
	}
	for _, m := range quotedPattern.FindAllStringSubmatch(source, -1) {
		if pattern, err := regexp.Compile(m[1]); err == nil {
			p.patterns = append(p.patterns, pattern)
		}
	}
}

func (p *plantedTests) mayRun(dir, test string) bool {
	return slices.Contains(p.dirs, dir) && slices.ContainsFunc(p.patterns, func(r *regexp.Regexp) bool { return r.MatchString(test) })
}
