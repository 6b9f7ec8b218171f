// Package testtier lets a test declare that it, or a longer form of it, does not run by default.
//
// A test belongs to each tier that it names, directly or through a helper in its package. The make
// targets find these tests with .ci/tiers.
package testtier

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Tier is a set of tests with a make target.
type Tier string

// The value of each tier is its name in lower case.
const (
	System   Tier = "system"   // needs software that "make test" does not install, repeats a test, or counts costs at scale
	Long     Tier = "long"     // large sizes, long waits, and every variant of a test
	Lab      Tier = "lab"      // needs a guest, a hypervisor or a platform's software
	Models   Tier = "models"   // exhaustive model checks
	Releases Tier = "releases" // runs the binaries of earlier releases
	Soak     Tier = "soak"     // random campaigns with many seeds or rounds
)

// Extended lists the tiers that continuous integration leaves out.
var Extended = []Tier{Long, Lab, Models, Releases, Soak}

// All lists the tiers.
var All = append([]Tier{System}, Extended...)

// SeedsVariable is the environment variable that overrides the counts given to Seeds.
const SeedsVariable = "ISERGATE_SEEDS"

// ShareVariable is the environment variable that limits Soak to a percentage of its seeds and rounds.
const ShareVariable = "ISERGATE_SOAK_PERCENT"

// Variable returns the environment variable that selects the tier when it is 1.
func (tier Tier) Variable() string { return "ISERGATE_" + strings.ToUpper(string(tier)) }

// On reports whether the tier is selected. Each extended tier selects System too.
func (tier Tier) On() bool {
	if tier == System && slices.ContainsFunc(Extended, Tier.On) {
		return true
	}
	return os.Getenv(tier.Variable()) == "1"
}

// Only skips the test unless the tier is selected.
func (tier Tier) Only(t testing.TB) {
	t.Helper()
	if !tier.On() {
		t.Skipf("run make test-%s, or set %s=1", tier, tier.Variable())
	}
}

// Pick returns selected if the tier is selected, and usual otherwise.
// ShareVariable reduces the count of Soak, but not below usual.
func (tier Tier) Pick(usual, selected int) int {
	if !tier.On() {
		return usual
	}
	share := os.Getenv(ShareVariable)
	if tier != Soak || share == "" {
		return selected
	}
	percent, err := strconv.Atoi(share)
	if err != nil || percent < 1 || percent > 100 {
		panic(fmt.Sprintf("invalid %s=%q: use 1 to 100", ShareVariable, share))
	}
	return max(usual, selected*percent/100)
}

// Any reports whether an extended tier or a set of seeds is selected. Calling it puts a test in no tier.
func Any() bool { return slices.ContainsFunc(Extended, Tier.On) || os.Getenv(SeedsVariable) != "" }

// SlowUnderRace leaves a test out of the race detector's quick run in "make test-system".
// It is for tests of size, many seeds or simulated sites, which the detector
// slows many times. "make test-race" includes them.
func SlowUnderRace(t testing.TB) {
	t.Helper()
	if os.Getenv("ISERGATE_QUICK_RACE") == "1" {
		t.Skip("slow under the race detector: run make test-race")
	}
}

// Seeds puts a random test in the Soak tier, and returns its first and last seed. The arguments are
// the numbers of seeds with -short, by default, and in that tier. ISERGATE_SEED=N overrides them
// with one seed, and ISERGATE_SEEDS with a count or a range.
func Seeds(t testing.TB, short, usual, soak int) (first, last uint64) {
	t.Helper()
	if testing.Short() {
		usual = short
	}
	text := cmp.Or(os.Getenv(SeedsVariable), strconv.Itoa(Soak.Pick(usual, soak)))
	if one := os.Getenv("ISERGATE_SEED"); one != "" {
		text = one + "-" + one
	}
	first, last, err := parseSeeds(text)
	if err != nil {
		t.Fatal(err)
	}
	return first, last
}

func parseSeeds(text string) (first, last uint64, err error) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		from, to = "1", from
	}
	if first, err = strconv.ParseUint(from, 10, 63); err == nil {
		last, err = strconv.ParseUint(to, 10, 63)
	}
	if err != nil || last < first {
		return 0, 0, fmt.Errorf("invalid seeds %q: set ISERGATE_SEED to a number, or %s to a count or a range such as 101-200", text, SeedsVariable)
	}
	return first, last, nil
}
