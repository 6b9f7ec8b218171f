// Command tiers lists the tests of a tier, and checks that the list can be complete.
//
//	go run ./.ci/tiers TIER     prints a package and a test on each line
//	go run ./.ci/tiers -check
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/isergate/isergate/internal/testtier"
)

func main() {
	if len(os.Args) != 2 || os.Args[1] != "-check" && !slices.Contains(testtier.All, testtier.Tier(os.Args[1])) {
		fmt.Fprintln(os.Stderr, "usage: go run ./.ci/tiers -check|TIER, where TIER is one of", testtier.All)
		os.Exit(2)
	}
	found, err := scan(os.DirFS("."))
	if os.Args[1] == "-check" {
		err = errors.Join(append(found.faults, err)...)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	for _, test := range found.tests[testtier.Tier(os.Args[1])] {
		fmt.Println(test)
	}
}
