package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestRestoreAllTakesNamedVolumesFirst(t *testing.T) {
	t.Parallel()
	lost, site := startShell(t), startShell(t)
	uuids := map[string]string{}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		uuids[name] = decoded[api.Volume](t, lost.ok("volume create --size 1MiB -o json "+name)).UUID
		lost.ok("volume wait --level object " + name)
	}
	all := "volume restore --all --from file://" + lost.bucket
	site.exits(exitUsage, all+" --parallel 0", "--parallel")
	site.exits(exitUsage, "volume restore --volume a --first b --from file://"+lost.bucket, "--all")
	site.failsWith(exitFailed, api.ReasonVolumeNotFound, all+" --first b,typo")
	site.ok("volume restore --volume e --from file://" + lost.bucket)

	out, notes := site.exits(exitOK, all+" -o json --first e,b,b --first "+uuids["a"], "volume a is restored", "volume b is restored")
	var names []string
	for _, r := range decoded[[]api.Restored](t, out) {
		names = append(names, r.Volume.Name)
	}
	if len(names) != 4 || !slices.Equal(names[:2], []string{"b", "a"}) {
		t.Fatalf("restored %v\n%s", names, notes)
	}
	var order []string
	for _, e := range decoded[[]api.Event](t, site.ok("events -o json")) {
		if e.Type == "volume_restored" {
			order = append(order, e.Volume)
		}
	}
	if len(order) != 5 || !slices.Equal(slices.Sorted(slices.Values(order[1:3])), []string{"a", "b"}) {
		t.Errorf("the gateway restored %v", order)
	}
	site.ok(all+" --first a", "already has every volume")
}

func TestEqualPolicyWarningsArePrintedOnce(t *testing.T) {
	var out strings.Builder
	restored := func(name, warning string) api.Restored {
		return api.Restored{Volume: api.Volume{Name: name}, PolicyWarning: warning}
	}
	(&cli{stderr: &out}).warnOfPolicies([]api.Restored{restored("b", "weaker"), restored("c", "old"), restored("d", ""), restored("a", "weaker")})
	want := `isergate: warning: old: change it with "isergate volume set c"
isergate: warning: weaker: change it with "isergate volume set" for these 2 volumes: a, b
`
	if out.String() != want {
		t.Error(out.String())
	}
}

func TestUnmetPolicyOfANewVolumeIsAWarning(t *testing.T) {
	var out strings.Builder
	unmet, met := api.Volume{Name: "a", Reason: "too few replicas"}, api.Volume{Name: "b", ContractMet: true}
	(&cli{stderr: &out}).warnOfPolicies([]api.Restored{{Volume: unmet}, {Volume: met}})
	if want := "the policy of a is not met yet, so on-unmet applies to writes: too few replicas"; !strings.Contains(out.String(), want) {
		t.Error(out.String())
	}
}
