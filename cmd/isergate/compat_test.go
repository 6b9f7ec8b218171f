package main

import (
	"cmp"
	"encoding"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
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
	walk((&cli{stdout: io.Discard, stderr: io.Discard}).command())
	baseline.Check(t, "commands.txt", lines)
}

// encodedFields lists the leaves of a type under the names that a struct tag gives them. A question
// mark follows a field that may be omitted. Outer lists the enclosing structs, to stop recursion.
func encodedFields(path string, t reflect.Type, tag string, outer ...reflect.Type) (lines []string) {
	switch {
	case slices.Contains(outer, t):
		return []string{path + " " + t.Name()}
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return []string{path + " string"}
	case t.Kind() == reflect.Pointer:
		return encodedFields(path, t.Elem(), tag, outer...)
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Map:
		return encodedFields(path+"[]", t.Elem(), tag, outer...)
	case t.Kind() != reflect.Struct:
		return []string{path + " " + t.Kind().String()}
	}
	outer = append(outer, t)
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get(tag), ",")
		switch {
		case f.Anonymous && name == "":
			lines = append(lines, encodedFields(path, f.Type, tag, outer...)...)
		case tag == "yaml" && name == "": // parsed from one scalar, like a portal
			return []string{path + " string"}
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			if strings.Contains(options, "omit") {
				name += "?"
			}
			lines = append(lines, encodedFields(path+"."+name, f.Type, tag, outer...)...)
		}
	}
	return lines
}

func TestCompatConfigurationKeys(t *testing.T) {
	baseline.Check(t, "configuration.txt", encodedFields("", reflect.TypeFor[config.Config](), "yaml"))
}

// The requests and replies of the API, and the output of commands that work without it.
func TestCompatJSONFields(t *testing.T) {
	types := []reflect.Type{
		reflect.TypeFor[api.Error](), reflect.TypeFor[api.BucketVolume](), reflect.TypeFor[benchResult](),
		reflect.TypeFor[gateway.Remains](), reflect.TypeFor[gateway.Recovery](), reflect.TypeFor[gateway.PersistencePage](),
		reflect.TypeFor[gateway.CopyResult](), reflect.TypeFor[doctor.Finding](), reflect.TypeFor[gateway.PurgeResult](),
	}
	for m := range reflect.TypeFor[*api.Client]().Methods() {
		types = slices.AppendSeq(slices.AppendSeq(types, m.Type.Ins()), m.Type.Outs())
	}
	var lines []string
	for _, typ := range types {
		if typ.Kind() == reflect.Slice {
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Struct {
			lines = append(lines, encodedFields(typ.Name(), typ, "json")...)
		}
	}
	baseline.Check(t, "json.txt", lines)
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
