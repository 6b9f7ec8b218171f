package api

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// exportLimits bound the lists of an Export, by field name, as a catalogue does.
var exportLimits = map[string]int{"volumes": 16384, "targets": 4096, "luns": 256, "acls": 1024, "hosts": 1024}

// maxExportEntries bounds the entries of all lists together. No valid entry is shorter than 24 bytes.
const maxExportEntries = MaxExportBytes / 24

// ParseExport reads an Export that a person may have edited. An error names the line, the field and
// the expected form. Unknown fields are errors, because a misspelt "chap_user" would open a target.
func ParseExport(text []byte) (export Export, err error) {
	if err := checkExport(text, reflect.TypeFor[Export]()); err != nil {
		return export, err
	}
	return export, json.Unmarshal(text, &export)
}

// checkExport checks JSON against a type that is or contains an Export. It keeps no values, so
// oversized lists are refused before they take memory.
func checkExport(text []byte, t reflect.Type) error {
	c := exportChecker{text: text, decoder: json.NewDecoder(bytes.NewReader(text))}
	var syntax *json.SyntaxError
	if !errors.As(json.Unmarshal(text, new(struct{})), &syntax) {
		return c.value(t, "")
	}
	why := strings.Replace(syntax.Error(), " looking for beginning of ", " in place of the next ", 1)
	at := max(0, int(syntax.Offset)-1)
	switch before := bytes.TrimSpace(text[:at]); {
	case len(bytes.TrimSpace(text)) == 0:
		return errors.New("it is empty")
	case bytes.HasSuffix(before, []byte(",")) && (text[at] == '}' || text[at] == ']'):
		at, why = len(bytes.TrimRight(text[:at], " \t\r\n")), "a comma follows the last entry: remove it"
	case text[at] == '/' || text[at] == '#':
		why = "JSON has no comments: remove it"
	case text[at] == '`':
		why = "the line is a Markdown code fence: remove it"
	case text[at] == '\'' || bytes.HasPrefix(text[at:], []byte("“")):
		why = `JSON needs plain double quotes (")`
	case strings.HasPrefix(why, "unexpected end"):
		why = "the text ends too early: it is truncated, or a bracket is missing"
	}
	return fmt.Errorf("line %d: invalid JSON: %s", lineAt(text, at), why)
}

func lineAt(text []byte, offset int) int { return 1 + bytes.Count(text[:offset], []byte("\n")) }

// exportChecker walks valid JSON and a Go type side by side.
type exportChecker struct {
	text    []byte
	decoder *json.Decoder
	entries int
}

func (c *exportChecker) fault(path, format string, args ...any) error {
	return fmt.Errorf("line %d: %s: %s", lineAt(c.text, int(c.decoder.InputOffset())), cmp.Or(strings.TrimPrefix(path, "."), "the document"), fmt.Sprintf(format, args...))
}

func (c *exportChecker) value(t reflect.Type, path string) error {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	form, open := jsonForm(t)
	if open == 0 {
		if c.decoder.Decode(reflect.New(t).Interface()) != nil {
			return c.fault(path, "expected %s", form)
		}
		return nil
	}
	if token, err := c.decoder.Token(); token == nil && err == nil {
		return nil // null
	} else if token != open {
		return c.fault(path, "expected %s", form)
	}
	check := c.object
	if open == '[' {
		check = c.list
	}
	if err := check(t, path); err != nil {
		return err
	}
	_, err := c.decoder.Token()
	return err
}

func (c *exportChecker) list(t reflect.Type, path string) error {
	name := path[strings.LastIndexByte(path, '.')+1:]
	for i := 0; c.decoder.More(); i++ {
		if limit, bounded := exportLimits[name]; bounded && i == limit {
			return c.fault(path, "more than %d entries, which is the limit", limit)
		}
		if c.entries++; c.entries > maxExportEntries {
			return c.fault(path, "the export has more than %d entries in all", maxExportEntries)
		}
		if err := c.value(t.Elem(), fmt.Sprintf("%s[%d]", path, i)); err != nil {
			return err
		}
	}
	return nil
}

func (c *exportChecker) object(t reflect.Type, path string) error {
	names, types := jsonFields(t)
	seen := map[string]bool{}
	for c.decoder.More() {
		token, _ := c.decoder.Token() // in valid JSON it is a string
		name, _ := token.(string)
		var field reflect.Type
		if t.Kind() == reflect.Map {
			field = t.Elem()
		} else if i := slices.IndexFunc(names, func(known string) bool { return strings.EqualFold(known, name) }); i >= 0 {
			name, field = names[i], types[i]
		} else {
			return c.fault(path, "unknown field %.64q: valid fields are %s", name, strings.Join(names, ", "))
		}
		if seen[name] {
			return c.fault(path, "field %.64q appears twice", name)
		}
		seen[name] = true
		if t.Kind() == reflect.Map {
			name = fmt.Sprintf("%.64q", name)
		}
		if err := c.value(field, path+"."+name); err != nil {
			return err
		}
	}
	return nil
}

// jsonFields lists the JSON fields of a struct, and none of a map.
func jsonFields(t reflect.Type) (names []string, types []reflect.Type) {
	if t.Kind() != reflect.Struct {
		return nil, nil
	}
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			names, types = append(names, name), append(types, f.Type)
		}
	}
	return names, types
}

// jsonForm describes the JSON of a type, and returns its opening bracket, or 0 for a single value.
func jsonForm(t reflect.Type) (form string, open json.Delim) {
	switch kind := t.Kind(); {
	case kind == reflect.String, reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return "text in double quotes", 0
	case t == reflect.TypeFor[[]byte]():
		return "base64 text, as it was exported", 0
	case kind == reflect.Slice:
		return "a list in [ ]", '['
	case kind == reflect.Struct, kind == reflect.Map:
		return "an object in { }", '{'
	case kind == reflect.Bool:
		return "true or false, without quotes", 0
	case kind == reflect.Float64:
		return "a number, without quotes", 0
	case kind == reflect.Uint16:
		return "a whole number from 0 to 65535, without quotes", 0
	}
	return "a whole number, without quotes", 0
}
