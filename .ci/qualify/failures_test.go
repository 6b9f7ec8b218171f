package main

import (
	"slices"
	"testing"
)

func TestFailuresNamesEverything(t *testing.T) {
	got := failures(`--- FAIL: TestA (1s)
    --- FAIL: TestA/seed=3 (0s)
    --- PASS: TestA/seed=4 (0s)
    --- FAIL: TestA/seed=31 (0s)
panic: broken invariant C7
failing seeds: 3 31 40
[unit] --- FAIL: TestB (1s)
[unit] --- FAIL: TestB (1s)
ok   e2e           10 s, CPU    9 s
FAIL lint          10 s, CPU    9 s
| pool: a bug | a.go | **nobody**: go test | - |  |
| pool: another bug | a.go | go test | 1 s | panic: noticed |
`)
	want := []string{"TestA/seed=3", "TestA/seed=31", "panic: broken invariant C7", "failing seeds: 3 31 40", "TestB", "lint", "pool: a bug"}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
