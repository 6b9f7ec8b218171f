package settings

import (
	"flag"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestEveryFieldHasARule(t *testing.T) {
	notSettings := strings.Fields(`ID Name SizeBytes BlockSize Bucket Created Identity
		WriteThrough CacheNotice Deleting Importer Rollback Trash Retained Reverting Deferred Import`)
	var v catalog.Volume
	for field, value := range reflect.ValueOf(&v).Elem().Fields() {
		listed := slices.ContainsFunc(table, func(s setting) bool { return s.field != nil && s.field(&v) == value.Addr().Interface() })
		if listed == slices.Contains(notSettings, field.Name) {
			t.Errorf("catalog.Volume.%s needs either an entry in table.go, or a place in notSettings", field.Name)
		}
	}
}

// fill makes every exported part of a value non-zero.
func fill(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fill(field)
		}
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() != reflect.Map:
		v.Set(reflect.ValueOf('1').Convert(v.Type()))
	}
}

func TestNewVolumesTakeEverySetting(t *testing.T) {
	var r struct {
		Create api.CreateVolume
		Clone  api.CloneVolume
	}
	fill(reflect.ValueOf(&r).Elem())
	for verb, p := range map[string]Patch{"create": ForCreate(r.Create), "clone": ForClone(r.Clone)} {
		for field, value := range reflect.ValueOf(p.ChangeVolume).Fields() {
			if (value.IsNil() || value.Elem().IsZero()) && field.Name != "SizeBytes" {
				t.Errorf("%s cannot set %s", verb, field.Name)
			}
		}
	}
}

var updateReference = flag.Bool("update-reference", false, "rewrite the manual's table of settings")

func TestReferenceIsCurrent(t *testing.T) {
	const path, begin, end = "../../../docs/volumes/managing.md", "<!-- settings:begin -->\n", "<!-- settings:end -->"
	want := "| Setting | `volume clone` | `volume restore` | `config import` | `standby promote` |\n|---|---|---|---|---|\n"
	for _, s := range table {
		want += "|" + strings.ToUpper(s.name[:1]) + s.name[1:]
		for op := Clone; op <= Promotion; op <<= 1 {
			want += map[bool]string{true: "|yes", false: "|no"}[s.kept&op != 0]
		}
		want += "|\n"
	}
	page, err := os.ReadFile(path)
	before, rest, _ := strings.Cut(string(page), begin)
	got, after, found := strings.Cut(rest, end)
	if err != nil || !found {
		t.Fatalf("%s has no table of settings: %v", path, err)
	}
	if *updateReference {
		if err := os.WriteFile(path, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got != want {
		t.Errorf(`%s is outdated: run "make docs"`, path)
	}
}
