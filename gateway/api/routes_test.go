package api

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestTable(t *testing.T) {
	manual, err := os.ReadFile("../../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	doc := openAPI() // panics on a repeated ID
	for _, e := range table() {
		if e.is(atOwner) && (!strings.HasPrefix(e.Path, "/v1/volumes/{name}") || !reflect.TypeFor[*Client]().Implements(e.service)) {
			t.Errorf("%s cannot be forwarded", e.ID)
		}
		if strings.HasPrefix(e.Path, "/v1/targets") && e.Method != "GET" && !e.is(propagate) {
			t.Errorf("%s returns before the other nodes have applied it", e.ID)
		}
		if (doc.Paths[e.Path] == nil) != e.is(betweenNodes) {
			t.Errorf("%s: the OpenAPI document must list exactly the public routes", e.ID)
		}
		if !strings.Contains(string(manual), "`"+e.Path) {
			t.Errorf("docs/reference/api.md lacks %s", e.Path)
		}
		for f := range e.in.Fields() {
			if f.Type == reflect.TypeFor[[]byte]() && !secretField.MatchString(f.Tag.Get("json")) {
				t.Errorf("%s: %s would reach the audit log", e.ID, f.Name)
			}
		}
	}
	for name, fields := range requiredFields {
		for _, field := range fields {
			if s := doc.Components.Schemas.Map()[name]; s == nil || s.Properties[field] == nil {
				t.Errorf("there is no field %s.%s", name, field)
			}
		}
	}
}
