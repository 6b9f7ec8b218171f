// Command testcache runs a test binary, and lets Go cache the result only if Go knows its inputs.
//
//	go test -exec 'testcache KEY' PACKAGE...
//
// Go keys a result by the binary, its flags, the -exec command, and a log of the files and variables
// that the tests read. That log misses whatever another program reads, so plain "go test" can report
// a stale pass. With -exec, Go requests no log, but still caches the result if it finds one beside
// the binary. This command puts it there if it is complete. Should a later Go look elsewhere,
// nothing is cached, and this package's tests fail.
//
// KEY is not used here. It describes the environment, and a new one outdates all results.
// GODEBUG=gocachetest=1 prints why a result is not kept.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: go test -exec 'testcache KEY' PACKAGE...")
		os.Exit(2)
	}
	if err := test(os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func test(binary string, args []string) error {
	log := filepath.Join(filepath.Dir(binary), "testlog.txt")
	raw := log + ".raw"
	began := time.Now()
	hadChildren, err := run(binary, slices.Concat([]string{"-test.testlogfile=" + raw}, args))
	switch {
	case err != nil:
		return err
	case hadChildren:
		err = errors.New("a test started a program")
	case !startsWithoutSource(binary):
		err = errors.New("the package reads files before its tests begin")
	default:
		err = publishLog(raw, log, began)
	}
	if err != nil && strings.Contains(os.Getenv("GODEBUG"), "gocachetest=1") {
		fmt.Println("testcache: result not kept:", err)
	}
	return nil
}
