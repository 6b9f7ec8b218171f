package main

import (
	_ "embed"
	"fmt"
	"runtime/debug"
	"strings"
)

// nextRelease is the number of the release that this source is, or leads to.
//
//go:embed VERSION
var nextRelease string

// version is set by deploy/dist, to the version of the packages.
var version = ""

func programVersion() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	return buildVersion(strings.TrimSpace(nextRelease), info)
}

// buildVersion is release for a clean build of its tag, and otherwise a pre-release of it.
func buildVersion(release string, info *debug.BuildInfo) string {
	if info.Main.Version == "v"+release {
		return release
	}
	var commit, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = fmt.Sprintf("+g%.12s", s.Value)
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = ".dirty"
		}
	}
	return release + "-dev" + commit + dirty
}
