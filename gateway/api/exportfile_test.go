package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/catalog"
)

const sampleExport = `{
  "isergate_export": 1,
  "volumes": [{"name": "db", "pinned": true, "labels": {"a": "b"}}],
  "targets": [{"name": "t", "luns": null, "acls": [{"initiator": "i", "chap_user": "u"}]}],
  "encrypted_secrets": "AAAA"
}`

func TestExportErrorsNameLineAndField(t *testing.T) {
	for _, c := range []struct{ old, edit, want string }{
		{`: 1,`, `: "1",`, "line 2: isergate_export: expected a whole number, without quotes"},
		{`"AAAA"`, `"AAAA",`, "line 5: invalid JSON: a comma follows the last entry: remove it"},
		{`"AAAA"`, `"A!"`, "line 5: encrypted_secrets: expected base64 text"},
		{`true`, `"yes"`, "line 3: volumes[0].pinned: expected true or false"},
		{`"b"`, `7`, `line 3: volumes[0].labels."a": expected text`},
		{`null`, `{}`, "line 4: targets[0].luns: expected a list"},
		{`null`, `[{"number": -1}]`, "line 4: targets[0].luns[0].number: expected a whole number from 0"},
		{`chap_user`, `chapuser`, `line 4: targets[0].acls[0]: unknown field "chapuser": valid fields are initiator, chap_user`},
		{`"u"`, `"u", "CHAP_USER": ""`, `line 4: targets[0].acls[0]: field "chap_user" appears twice`},
		{`: 1,`, `: 1, // one`, "line 2: invalid JSON: JSON has no comments"},
		{`"db"`, `“db”`, "line 3: invalid JSON: JSON needs plain double quotes"},
		{"\n}", "", "line 5: invalid JSON: the text ends too early"},
		{"\n}", "\n}\n{}", "line 7: invalid JSON"},
		{sampleExport, " \n", "it is empty"},
		{"{", "```json\n{", "line 1: invalid JSON: the line is a Markdown code fence"},
		{sampleExport, "[]", "line 1: the document: expected an object"},
	} {
		if _, err := ParseExport([]byte(strings.Replace(sampleExport, c.old, c.edit, 1))); err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %s", c.edit, err, c.want)
		}
	}
}

func TestExportLimitsAreTheCatalogues(t *testing.T) {
	want := map[string]int{"volumes": catalog.MaxVolumes + catalog.MaxTrashed, "targets": catalog.TargetLimit, "luns": catalog.MaxLUN + 1, "acls": catalog.MaxACLsPerTarget, "hosts": catalog.MaxHosts}
	if !reflect.DeepEqual(exportLimits, want) {
		t.Errorf("got %v, want %v", exportLimits, want)
	}
}

func TestOversizedExportIsRefusedUndecoded(t *testing.T) {
	volumes := func(n int) []byte { return []byte(`{"volumes":[` + strings.Repeat("{},", n-1) + "{}]}") }
	if export, err := ParseExport(volumes(4096)); err != nil || len(export.Volumes) != 4096 {
		t.Errorf("%d volumes, %v", len(export.Volumes), err)
	}
	text := volumes(5_000_000)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := ParseExport(text)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; err == nil || !strings.Contains(err.Error(), "volumes: more than 16384 entries") || used > 64<<20 {
		t.Errorf("%v, after allocating %d bytes", err, used)
	}
}

// What ParseExport accepts, a strict decoder reads in the same way.
func FuzzParseExport(f *testing.F) {
	f.Add([]byte(sampleExport))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := ParseExport(text)
		if err != nil && !bytes.Equal(text, []byte(sampleExport)) {
			return
		}
		var want Export
		if strict := decode(text, &want); err != nil || strict != nil || !json.Valid(text) || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v, %v", got, err, want, strict)
		}
	})
}
