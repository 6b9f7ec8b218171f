package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const seedsFile = ".ci/mutants/seeds.json"

// knownSeeds holds, by the name of a mutant, the seed that last found it. A change to a simulation
// gives its seeds other steps, so a known seed is only tried first.
type knownSeeds map[string]uint64

func readSeeds() (known knownSeeds, err error) {
	text, err := os.ReadFile(seedsFile)
	if err := cmp.Or(err, json.Unmarshal(text, &known)); err != nil {
		return nil, fmt.Errorf("%s: %w", seedsFile, err)
	}
	for name := range known {
		if !slices.ContainsFunc(mutants, func(m mutant) bool { return m.name == name }) {
			return nil, fmt.Errorf("%s: no change is named %q: remove or rename that entry", seedsFile, name)
		}
	}
	return known, nil
}

func (k knownSeeds) record(name string, seed uint64) error {
	k[name] = seed
	text, err := json.MarshalIndent(k, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(seedsFile, append(text, '\n'), 0o666)
}

// search runs a mutant's known seed, and its whole test unless that seed fails.
func (k knownSeeds) search(m mutant, run func(test) (outcome, error)) (outcome, error) {
	if seed := k[m.name]; seed != 0 {
		if o, err := run(m.test.only(seed)); err != nil || o.failed {
			return o, err
		}
	}
	return run(m.test)
}

func setsSeeds(variable string) bool { return strings.HasPrefix(variable, "ISERGATE_SEEDS=") }

// only limits a campaign to one seed, unless that is 0.
func (t test) only(seed uint64) test {
	if seed != 0 {
		t.env = append(slices.DeleteFunc(slices.Clone(t.env), setsSeeds), fmt.Sprintf("ISERGATE_SEEDS=%d-%d", seed, seed))
	}
	return t
}

var (
	seedInName    = regexp.MustCompile(`/(?:seed[=_]?)?(\d+)$`)
	seedInMessage = regexp.MustCompile(`^seed (\d+)\b`)
)

// seedOf returns the seed at which a campaign has failed, or 0.
func (t test) seedOf(o outcome) uint64 {
	match := seedInName.FindStringSubmatch(o.test)
	if match == nil {
		match = seedInMessage.FindStringSubmatch(o.message)
	}
	if match == nil || !slices.ContainsFunc(t.env, setsSeeds) {
		return 0
	}
	seed, _ := strconv.ParseUint(match[1], 10, 64) // the pattern allows only digits
	return seed
}
