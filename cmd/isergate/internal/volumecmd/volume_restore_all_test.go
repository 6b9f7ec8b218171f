package volumecmd

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestRestoreAllTakesNamedVolumesFirst(t *testing.T) {
	t.Parallel()
	lost, site := clitest.StartShell(t), clitest.StartShell(t)
	uuids := map[string]string{}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		uuids[name] = clitest.Decoded[api.Volume](t, lost.OK("volume create --size 1MiB -o json "+name)).UUID
		lost.OK("volume wait --level object " + name)
	}
	all := "volume restore --all --from file://" + lost.Bucket
	site.Exits(clitest.ExitUsage, all+" --parallel 0", "--parallel")
	site.Exits(clitest.ExitUsage, "volume restore --volume a --first b --from file://"+lost.Bucket, "--all")
	site.FailsWith(clitest.ExitFailed, api.ReasonVolumeNotFound, all+" --first b,typo")
	site.OK("volume restore --volume e --from file://" + lost.Bucket)

	out, notes := site.Exits(clitest.ExitOK, all+" -o json --first e,b,b --first "+uuids["a"], "volume a is restored", "volume b is restored")
	var names []string
	for _, r := range clitest.Decoded[[]api.Restored](t, out) {
		names = append(names, r.Volume.Name)
	}
	if len(names) != 4 || !slices.Equal(names[:2], []string{"b", "a"}) {
		t.Fatalf("restored %v\n%s", names, notes)
	}
	var order []string
	for _, e := range clitest.Decoded[[]api.Event](t, site.OK("events -o json")) {
		if e.Type == "volume_restored" {
			order = append(order, e.Volume)
		}
	}
	if len(order) != 5 || !slices.Equal(slices.Sorted(slices.Values(order[1:3])), []string{"a", "b"}) {
		t.Errorf("the gateway restored %v", order)
	}
	site.OK(all+" --first a", "already has every volume")
}
