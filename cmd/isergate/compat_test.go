package main

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/commands"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

func TestCompatCommands(t *testing.T) {
	t.Setenv("ISERGATE_API", "")
	var lines []string
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		lines = append(lines, c.CommandPath())
		for _, alias := range c.Aliases {
			lines = append(lines, c.CommandPath()+" alias "+alias)
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			lines = append(lines, fmt.Sprintf("%s --%s %s default=%q", c.CommandPath(), f.Name, f.Value.Type(), f.DefValue))
			if f.Shorthand != "" {
				lines = append(lines, fmt.Sprintf("%s --%s -%s", c.CommandPath(), f.Name, f.Shorthand))
			}
		})
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(commands.Tree("", io.Discard, io.Discard))
	baseline.Check(t, "commands.txt", lines)
}

func TestCompatConfigurationKeys(t *testing.T) {
	baseline.Check(t, "configuration.txt", clitest.EncodedFields("", reflect.TypeFor[config.Config](), "yaml"))
}

// The role that each route needs, and its action in the audit log.
func TestCompatRoles(t *testing.T) {
	var lines []string
	for _, r := range api.Routes() {
		lines = append(lines, fmt.Sprintf("%s %s %s %s", r.Method, r.Path, r.ID, r.Role))
	}
	baseline.Check(t, "roles.txt", lines)
}

// Some event types and metrics appear only after a fault or minutes of load, so the scrape in e2e's
// TestCompatAPI does not see them. Their names must at least remain in the source.
func TestCompatRareNames(t *testing.T) {
	literal := regexp.MustCompile(`"(?:isergate_)?(\w+)"`)
	found := map[string]bool{}
	for _, dir := range []string{"cache", "cluster", "gateway", "internal", "iser", "objectstore"} {
		err := filepath.WalkDir("../../"+dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/testsite/") {
				return err
			}
			source, err := os.ReadFile(path)
			for _, m := range literal.FindAllSubmatch(source, -1) {
				found[string(m[1])] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, release := range baseline.Releases() {
		for _, name := range release.Lines(t, "rare-names.txt") {
			if !found[strings.TrimPrefix(name, "isergate_")] {
				t.Errorf("the event type or metric %s of release %s is no longer in the source", name, release)
			}
		}
	}
}
