package volumecmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestSelectionsAndCoverage(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("volume create vm-kept --size 1MiB --label tier=gold --history 1h")
	s.OK("volume create vm-bare --size 1MiB")
	s.OK("snapshot create vm-kept first")
	const create = "snapshot schedule create --keep-daily 7 "
	for args, want := range map[string]string{
		"x":                           "either volumes",
		"vm-bare x --all":             "either volumes",
		"vm-bare x --exclude-label a": "either volumes",
		"vm-bare x --history 1h":      "volume set --history",
		"x --all --prefix vm":         "prefix",
		"x --prefix vm-*":             "without wildcards",
		"x --label =gold":             "invalid label key",
		"x --all --history 1s":        "invalid history",
	} {
		s.Exits(clitest.ExitUsage, create+args, want)
	}
	s.OK(create+"x --all --exclude-label tier --dry-run", "each volume without tier (1 now)")
	s.OK(create+"gold --prefix vm- --label tier=gold --history 1h", "each volume named vm-* with tier=gold (1 now)", "7 daily and a history of 1h")
	s.Exits(clitest.ExitFailed, create+"gold --all", "already exists for each volume named vm-*")
	s.Exits(clitest.ExitFailed, create+"more --all --keep 3990", "at most 4000 in all")
	s.OK("snapshot schedule list", "with tier=gold (1 now)")

	s.OK("volume coverage --without mirror", "vm-kept", "gold", "vm-bare", "snapshot, history, mirror, schedule")
	if out := s.OK("volume coverage --without snapshot,history,schedule", "vm-bare"); strings.Contains(out, "vm-kept") {
		t.Error(out)
	}
	s.Exits(clitest.ExitUsage, "volume coverage --without backup", "use snapshot")

	for _, which := range []string{"--volume vm-bare", "--all"} {
		s.OK("volume wait --level object vm-bare")
		s.OK("volume delete vm-bare")
		s.OK("volume restore --from file://"+s.Bucket+" "+which, "no schedule selects vm-bare by label")
	}
}

func TestMirrorThatFailedItsCheckIsNoCoverage(t *testing.T) {
	for check, want := range map[api.RecoveryCheck]bool{
		{Mirror: "m", Result: api.RecoveryFailed}:       true,
		{Mirror: "m", Result: api.RecoveryInconclusive}: false,
		{Result: api.RecoveryFailed}:                    false,
	} {
		v := api.Volume{Mirrors: []api.VolumeMirror{{Name: "m", State: api.MirrorCurrent}}, Recovery: []api.RecoveryCheck{check}}
		if slices.Contains(v.Lacks(), api.SafeguardMirror) != want {
			t.Errorf("after %+v, it lacks %v", check, v.Lacks())
		}
	}
}
