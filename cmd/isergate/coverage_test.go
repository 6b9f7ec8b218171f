package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestSelectionsAndCoverage(t *testing.T) {
	s := startShell(t)
	s.ok("volume create vm-kept --size 1MiB --label tier=gold --history 1h")
	s.ok("volume create vm-bare --size 1MiB")
	s.ok("snapshot create vm-kept first")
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
		s.exits(exitUsage, create+args, want)
	}
	s.ok(create+"x --all --exclude-label tier --dry-run", "each volume without tier (1 now)")
	s.ok(create+"gold --prefix vm- --label tier=gold --history 1h", "each volume named vm-* with tier=gold (1 now)", "7 daily and a history of 1h")
	s.exits(exitFailed, create+"gold --all", "already exists for each volume named vm-*")
	s.exits(exitFailed, create+"more --all --keep 3990", "at most 4000 in all")
	s.ok("snapshot schedule list", "with tier=gold (1 now)")

	s.ok("volume coverage --without mirror", "vm-kept", "gold", "vm-bare", "snapshot, history, mirror, schedule")
	if out := s.ok("volume coverage --without snapshot,history,schedule", "vm-bare"); strings.Contains(out, "vm-kept") {
		t.Error(out)
	}
	s.exits(exitUsage, "volume coverage --without backup", "use snapshot")

	for _, which := range []string{"--volume vm-bare", "--all"} {
		s.ok("volume wait --level object vm-bare")
		s.ok("volume delete vm-bare")
		s.ok("volume restore --from file://"+s.bucket+" "+which, "no schedule selects vm-bare by label")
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
