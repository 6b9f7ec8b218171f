package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
)

func scanSource(t *testing.T, source string) *index {
	t.Helper()
	x, err := scan(fstest.MapFS{"p/p_test.go": {Data: []byte("package p\nimport \"testing\"\n" + source)}})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func TestScanFollowsHelpers(t *testing.T) {
	x := scanSource(t, `
		type guest struct{ *testing.T }
		type node struct{}
		func (g *guest) run() { testtier.Lab.Only(g) }
		func (node) run()     { testtier.Any() }
		func boot() *guest    { return boot() }
		var size = testtier.Long.Pick(1, 2)
		func TestMethod(t *testing.T)   { t.Run("", func(*testing.T) { boot().run() }) }
		func TestQuick(t *testing.T)    { node{}.run() }
		func TestVariable(t *testing.T) { t.Log([]other.Case{{Size: size}}) }
		func TestTwo(t *testing.T)      { testtier.Seeds(t, 1, 2, 3); testtier.LastRelease().Binary(t) }`)
	const want = "map[lab:[./p TestMethod] long:[./p TestVariable] releases:[./p TestTwo] soak:[./p TestTwo]] []"
	if got := fmt.Sprint(x.tests, x.faults); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestScanReportsWhatNoTargetRuns(t *testing.T) {
	for source, want := range map[string]string{
		`func TestA(*testing.T) { os.Getenv("ISERGATE_LONG") }`: "reads ISERGATE_LONG",
		`const name = "ISERGATE_SEEDS"`:                         "reads ISERGATE_SEEDS",
		`var name = "ISERGATE_THIRD_RELEASE_BINARY"`:            "reads ISERGATE_THIRD",
		`func TestMain(*testing.M) { testtier.Long.On() }`:      "TestMain names a tier",
	} {
		if got := fmt.Sprint(scanSource(t, source).faults); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", source, got, want)
		}
	}
}
