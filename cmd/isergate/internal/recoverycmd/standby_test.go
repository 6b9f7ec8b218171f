package recoverycmd

import (
	"fmt"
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
	printFollowed(&out, api.Standby{Targets: 1, Volumes: []api.StandbyVolume{{State: "current"}, {State: "failing"}, {State: "catching_up"}}}, briefRows)
	if !strings.Contains(out.String(), "1 of 3 volumes, 1 target") {
		t.Error(out.String())
	}
}

func TestManyVolumesAreSummarized(t *testing.T) {
	s := api.Standby{ReportAgeSeconds: new(1.0), TotalVolumes: 200, Volumes: make([]api.StandbyVolume, 138)}
	var warnings []string
	for i := range 100 {
		s.Volumes[i].ReportAgeSeconds = new(1.0)
		warnings = append(warnings, fmt.Sprintf("volume v%02d had diverged", 99-i))
	}
	var out strings.Builder
	printFollowed(&out, s, briefRows)
	printPromoted(&out, api.Promoted{Volumes: make([]api.PromotedVolume, 200)})
	if text := out.String(); strings.Count(text, "\n") > 8 || !strings.Contains(text, "unknown for 100 of 200 volumes") || !strings.Contains(text, "0 of 200 volumes, ") {
		t.Error(text)
	}
	if got := mergeWarnings(warnings); !slices.Equal(got, []string{"each of 100 volumes had diverged (v00, v01, v02, ...)"}) {
		t.Error(got)
	}
}

func TestUnprovedHandoverClaimsNothing(t *testing.T) {
	var out strings.Builder
	printFollowed(&out, api.Standby{HandedOver: true, Volumes: []api.StandbyVolume{{State: "failing", Error: "the bucket ends early"}}}, briefRows)
	printFollowed(&out, api.Standby{HandedOver: true, Volumes: []api.StandbyVolume{{State: "catching_up"}}}, briefRows)
	printFollowed(&out, api.Standby{HandedOver: true, TotalVolumes: 1}, briefRows)
	printPromoted(&out, api.Promoted{HandedOver: true, Targets: 1})
	if text := out.String(); strings.Contains(text, "nothing") || !strings.Contains(text, "could not be verified as complete") {
		t.Error(text)
	}
}
