package clitest

import (
	"cmp"
	"encoding"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// EncodedFields lists the leaves of a type under the names that a struct tag gives them. A question
// mark follows a field that may be omitted. Outer lists the enclosing structs, to stop recursion.
func EncodedFields(path string, t reflect.Type, tag string, outer ...reflect.Type) (lines []string) {
	switch {
	case slices.Contains(outer, t):
		return []string{path + " " + t.Name()}
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return []string{path + " string"}
	case t.Kind() == reflect.Pointer:
		return EncodedFields(path, t.Elem(), tag, outer...)
	case t.Kind() == reflect.Slice || t.Kind() == reflect.Map:
		return EncodedFields(path+"[]", t.Elem(), tag, outer...)
	case t.Kind() != reflect.Struct:
		return []string{path + " " + t.Kind().String()}
	}
	outer = append(outer, t)
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get(tag), ",")
		switch {
		case f.Anonymous && name == "":
			lines = append(lines, EncodedFields(path, f.Type, tag, outer...)...)
		case tag == "yaml" && name == "": // parsed from one scalar, like a portal
			return []string{path + " string"}
		case f.IsExported() && name != "-":
			name = cmp.Or(name, f.Name)
			if strings.Contains(options, "omit") {
				name += "?"
			}
			lines = append(lines, EncodedFields(path+"."+name, f.Type, tag, outer...)...)
		}
	}
	return lines
}

const Initiator = "iqn.1993-08.org.debian:01:4f2a"

func InitIn(t *testing.T, node, typed string, args ...string) (said string, _ error) {
	var out strings.Builder
	root := Tree(&out, &out)
	root.SetIn(strings.NewReader(typed))
	root.SetArgs(append([]string{"init", "--dir", node, "--data-dir", node + "-data"}, args...))
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// FirstColumn returns the first word of each line.
func FirstColumn(table string) string {
	var names []string
	for line := range strings.Lines(table) {
		names = append(names, strings.Fields(line)[0])
	}
	return strings.Join(names, " ")
}

var EngineTerms = regexp.MustCompile(`(?i)epoch|\blsn|watermark|contract|destag|format level`)
