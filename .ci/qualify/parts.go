package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/isergate/isergate/internal/testtier"
)

// lane says what may run beside a part. The parts of one lane run in turn.
type lane int

const (
	realTime   lane = iota // has servers with timeouts, and often waits
	background             // only needs CPU, and runs at a lower priority beside the real-time lane
	alone                  // runs before the other lanes
)

// part is the unit that is recorded and repeated: a shell command, some tests of a tier, or both.
type part struct {
	name  string
	lane  lane
	shell string
	tier  testtier.Tier
	match string   // regular expression for "./package TestName"
	env   []string // for the tests
	seeds string   // FIRST-LAST: .ci/campaign runs the tests, on the replay build
	again bool     // it runs the tests of the previous part, with other seeds or settings

	release bool // every release needs it; the other parts run only by name

	tests map[string][]string // by package; set by plan
	key   string              // names the source tree and the version of Go
}

// A test belongs to the first part of its tier that matches, and the last part takes the rest.
// CONTRIBUTING.md says which change calls for which part.
var parts = []part{
	{name: "ci", lane: alone, shell: ".ci/run"},
	{name: "test-system", release: true, lane: alone, shell: "make test-system"},
	{name: "soak-lease", lane: alone, tier: testtier.Soak, match: ` TestLeaseSoak`},
	{name: "upgrades", release: true, tier: testtier.Releases, match: ` TestRollingUpgrade(|FromLastRelease)$`},
	{name: "upgrades-other", tier: testtier.Releases},
	{name: "long-browser", tier: testtier.Long, match: `/e2e Test(Dashboard|Problems)`},
	{name: "long-e2e", tier: testtier.Long, match: `/e2e `},
	{name: "long", tier: testtier.Long},
	{name: "packages", release: true, shell: "make dist", tier: testtier.Lab, match: ` TestDist`, env: []string{"ISERGATE_DIST=$PWD/dist"}},
	{name: "lab-paths", release: true, lane: alone, tier: testtier.Lab, match: ` Test(SiteLabHostChangesPaths|KeepalivedRecipe)$`},
	{name: "lab-site", release: true, tier: testtier.Lab, match: ` TestSiteLab`},
	{name: "lab-kubernetes", shell: ".ci/kubernetes", tier: testtier.Lab, match: ` TestLinux(Chart|CSI|Kubernetes)`},
	{name: "lab-stores", release: true, shell: ".ci/stores", tier: testtier.Lab, match: ` TestStores`},
	{name: "lab-drivers", tier: testtier.Lab, match: `Proxmox|Cinder|OSBrick`},
	{name: "lab-kernel", release: true, tier: testtier.Lab, match: ` TestLinux(|OverISER|Verbs|VerbsCluster|Policies)$`},
	{name: "lab-postgresql", tier: testtier.Lab, match: ` TestLinuxPostgreSQL`},
	{name: "lab", tier: testtier.Lab},
	{name: "site", release: true, lane: alone, tier: testtier.Soak, match: ` TestReferenceSiteRuns`},
	{name: "first-year", release: true, tier: testtier.Soak, match: ` TestFirstYear$`},
	{name: "soak-cluster", tier: testtier.Soak, match: `/e2e .*(Nemesis|Failovers|OwnerKilled|Forwarded)`},
	{name: "soak-cluster-init", release: true, tier: testtier.Soak, again: true, env: []string{initLease}},
	{name: "soak-node", tier: testtier.Soak, match: `/(e2e|campaign) `},
	{name: "soak-terabyte", tier: testtier.Soak, match: ` TestAgedTerabyte`},
	{name: "soak-churn", lane: background, tier: testtier.Soak, match: ` TestNinetyDaysOfChurn`},
	{name: "soak-sites", release: true, lane: background, tier: testtier.Soak, match: `/simulation TestSimulation$`, seeds: siteSeeds(0, 400)},
	{name: "soak-sites-init", release: true, lane: background, tier: testtier.Soak, again: true, seeds: siteSeeds(400, 200), env: []string{initLease}},
	{name: "race-seeds", release: true, lane: background, shell: "ISERGATE_SEEDS=" + siteSeeds(0, 2) + " .ci/test race-seeds"},
	{name: "race-sites", lane: background, shell: "make test-race-sites"},
	{name: "soak-year", lane: background, tier: testtier.Soak, match: ` TestYear$`},
	{name: "soak-collection", release: true, lane: background, tier: testtier.Soak, match: `/modeltest Test(Collection|Disasters|Snapshots|Spill|SwitchToTheMirror)$`, seeds: "1-1000"},
	{name: "soak-costs", lane: background, tier: testtier.Soak, match: `/modeltest `},
	{name: "soak-system", release: true, lane: background, tier: testtier.Soak, match: `^./(gateway|cluster)`},
	{name: "soak-engine", release: true, lane: background, tier: testtier.Soak},
	{name: "models-bucket", lane: background, tier: testtier.Models, match: ` TestModelOf`},
	{name: "models", lane: background, tier: testtier.Models},
	{name: "mutants", lane: background, shell: "go run ./.ci/mutants -skip " + siteMutants},
	{name: "mutants-sites", lane: background, shell: "go run ./.ci/mutants -run " + siteMutants},
	{name: "fuzz", lane: background, shell: "FUZZTIME=3s .ci/fuzz"},
}

// siteMutants selects the planted bugs that the whole-system simulation must find.
const siteMutants = "'^(sites|theft):'"

// firstSiteSeed begins the 600 seeds of the whole-system simulation. Seeds that have run before
// find little, so raise it by 100,000 for each release.
const firstSiteSeed = 13_600_001

// initLease gives the clusters of a test the lease that "isergate init" writes: config.RecommendedLease.
const initLease = "ISERGATE_LEASE=2s"

// siteSeeds returns a range of seeds that begins offset seeds after firstSiteSeed.
func siteSeeds(offset, count int) string {
	return fmt.Sprintf("%d-%d", firstSiteSeed+offset, firstSiteSeed+offset+count-1)
}

// sizes shorten the longest tiers. The tiers' own make targets run them at full size.
var sizes = map[testtier.Tier][]string{
	testtier.Soak: {testtier.ShareVariable + "=10", testtier.Long.Variable() + "=1"},
	testtier.Lab:  {"ISERGATE_CYCLES=5", "ISERGATE_CRASH_ROUNDS=2"},
}

// coveredBy says where a test that is in two tiers runs. Soak selects the long form too, and the lab
// has the last release.
var coveredBy = map[testtier.Tier]testtier.Tier{testtier.Long: testtier.Soak, testtier.Releases: testtier.Lab}

func listTier(tier testtier.Tier) ([]string, error) {
	out, err := output("go", "run", "./.ci/tiers", string(tier))
	return strings.Split(out, "\n"), err
}

// plan gives each test of each tier to one part.
func plan(parts []part, list func(testtier.Tier) ([]string, error)) ([]part, error) {
	tiers := map[testtier.Tier][]string{}
	for _, tier := range testtier.Extended {
		var err error
		if tiers[tier], err = list(tier); err != nil {
			return nil, err
		}
	}
	for tier, other := range coveredBy {
		tiers[tier] = slices.DeleteFunc(tiers[tier], func(test string) bool { return slices.Contains(tiers[other], test) })
	}
	parts = slices.Clone(parts)
	for i, p := range parts {
		if p.tier == "" {
			continue
		}
		if p.again {
			parts[i].tests = parts[i-1].tests
			continue
		}
		match, tests := regexp.MustCompile(p.match), map[string][]string{}
		for _, test := range tiers[p.tier] {
			if pkg, name, _ := strings.Cut(test, " "); match.MatchString(test) {
				tests[pkg] = append(tests[pkg], name)
			}
		}
		if len(tests) == 0 {
			return nil, fmt.Errorf("no test belongs to part %s", p.name)
		}
		parts[i].tests, tiers[p.tier] = tests, slices.DeleteFunc(tiers[p.tier], match.MatchString)
	}
	if left := slices.Concat(slices.Collect(maps.Values(tiers))...); len(left) > 0 {
		return nil, fmt.Errorf("no part runs %s", strings.Join(left, ", "))
	}
	return parts, nil
}
