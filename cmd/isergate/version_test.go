package main

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/commands"
)

func TestVersionOfABuild(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef"}
	for want, info := range map[string]debug.BuildInfo{
		"1.2.0":                         {Main: debug.Module{Version: "v1.2.0"}, Settings: []debug.BuildSetting{commit}},
		"1.2.0-dev":                     {Main: debug.Module{Version: "(devel)"}},
		"1.2.0-dev+g0123456789ab":       {Main: debug.Module{Version: "v1.1.1-0.20261201000000-0123456789ab"}, Settings: []debug.BuildSetting{commit}},
		"1.2.0-dev+g0123456789ab.dirty": {Main: debug.Module{Version: "v1.2.0+dirty"}, Settings: []debug.BuildSetting{commit, {Key: "vcs.modified", Value: "true"}}},
	} {
		if got := buildVersion("1.2.0", &info); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	var out strings.Builder
	if commands.Run(programVersion(), []string{"version"}, &out, &out); !strings.HasPrefix(out.String(), "isergate "+strings.TrimSpace(nextRelease)) {
		t.Errorf("isergate version prints %q", &out)
	}
}

func TestChangelogIsByRelease(t *testing.T) {
	text, err := os.ReadFile("../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	releases := strings.Split(string(text), "\n## ")[1:]
	if newest := strings.Fields(releases[0])[0]; newest != strings.TrimSpace(nextRelease) {
		t.Errorf("the changelog begins with %s, and VERSION names %s", newest, nextRelease)
	}
	for _, release := range releases[:len(releases)-1] { // nobody upgrades to the oldest
		sections := strings.Split(release, "\n### ")
		if !strings.HasPrefix(sections[1], "Upgrading\n") || strings.Contains(strings.Join(sections[3:], "\n### "), "Data safety\n") {
			t.Errorf(`%s must begin with "Upgrading", followed by any "Data safety"`, strings.Fields(release)[0])
		}
	}
}
