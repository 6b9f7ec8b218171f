package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/iser/verbs"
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

func (c *cli) version() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		RunE: c.does(func(context.Context, []string) error {
			v := struct {
				Version string `json:"version"`
				Go      string `json:"go"`
				Verbs   bool   `json:"verbs,omitempty"`
			}{programVersion(), runtime.Version(), verbs.Built}
			build := v.Go
			if v.Verbs {
				build += ", verbs"
			}
			return c.print(v, func(w io.Writer) { fmt.Fprintf(w, "isergate %s (%s)\n", v.Version, build) })
		}),
	}
}
