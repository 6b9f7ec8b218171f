package testtier

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz)\w*)\(`)

// CheckSelection returns an error unless a pattern of -run or -bench selects a function of the
// package in dir. go test itself succeeds if it selects none, as after a test has moved.
func CheckSelection(dir, pattern string) error {
	top, _, _ := strings.Cut(pattern, "/")
	selects, err := regexp.Compile(top)
	if err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return err
	}
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		for _, m := range testFunction.FindAllSubmatch(source, -1) {
			if selects.Match(m[1]) {
				return nil
			}
		}
	}
	return fmt.Errorf("%s selects no test in %s", pattern, dir)
}

// Verbose reports whether go test was given -v. Unlike testing.Verbose, it is false with -json,
// which the make targets use.
func Verbose() bool { return flag.Lookup("test.v").Value.String() == "true" }
