package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestMergeWarnings(t *testing.T) {
	got := mergeWarnings([]string{"volume b: weaker", "other", "volume a: weaker", "volume c is left out", "volume a keeps x", "volume b keeps x"})
	want := []string{"each of 2 volumes: weaker (a, b)", "other", "volume c is left out", "each of 2 volumes keeps x (a, b)"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestOnlyCurrentVolumesAreReady(t *testing.T) {
	var out strings.Builder
	printFollowed(&out, api.Standby{Targets: 1, Volumes: []api.StandbyVolume{{State: "current"}, {State: "failing"}, {State: "catching_up"}}})
	if !strings.Contains(out.String(), "1 of 3 volumes, 1 target") {
		t.Error(out.String())
	}
}
