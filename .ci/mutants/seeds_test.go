package main

import (
	"slices"
	"testing"
)

func TestKnownSeedRunsFirst(t *testing.T) {
	const one, all = "ISERGATE_SEEDS=7-7", "ISERGATE_SEEDS=300"
	m := mutant{name: "bug", test: test{env: []string{all}}}
	for name, c := range map[string]struct {
		known knownSeeds
		want  []string // the last run fails
	}{
		"known":    {knownSeeds{"bug": 7}, []string{one}},
		"outdated": {knownSeeds{"bug": 7}, []string{one, all}},
		"unknown":  {knownSeeds{"other": 7}, []string{all}},
	} {
		var ran []string
		o, err := c.known.search(m, func(t test) (outcome, error) {
			ran = append(ran, t.env...)
			return outcome{failed: len(ran) == len(c.want)}, nil
		})
		if err != nil || !o.failed || !slices.Equal(ran, c.want) {
			t.Errorf("%s: ran %v with %+v, %v; want %v", name, ran, o, err, c.want)
		}
	}
}

func TestSeedOfFailure(t *testing.T) {
	for o, want := range map[outcome]uint64{
		{test: "TestSimulation/seed=57"}:                   57,
		{test: "TestModel/3"}:                              3,
		{test: "TestSimulation", message: "seed 9: wrong"}: 9,
		{test: "TestModel", message: "never exercised"}:    0,
	} {
		if got := simulated.seedOf(o); got != want {
			t.Errorf("%+v has seed %d, want %d", o, got, want)
		}
		if got := (test{}).seedOf(o); got != 0 {
			t.Errorf("%+v has seed %d in a test without seeds", o, got)
		}
	}
}
