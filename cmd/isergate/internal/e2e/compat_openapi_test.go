package e2e

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
)

// relaxed lists the schemas in which released documents required fields that a request may omit.
var relaxed = map[string]struct{ released, now string }{
	"CloneVolume":       {"[snapshot name]", "[name]"},
	"RollbackVolume":    {"[snapshot]", "[]"},
	"CreateSchedule":    {"[name volumes every_seconds keep]", "[name]"},
	"Limits":            {"[max_iops max_bytes_per_second burst_seconds]", "[]"},
	"MirrorCredentials": {"[access_key_id secret_access_key]", "[]"},
}

// beforeRelaxation formats a schema's required fields, with its entry in relaxed undone.
func beforeRelaxation(schema string, required any) string {
	if r := relaxed[schema]; r.now == fmt.Sprint(required) {
		return r.released
	}
	return fmt.Sprint(required)
}

type jsonObject = map[string]any

// The OpenAPI document contains the whole released one, and demands nothing new of a request.
func TestCompatOpenAPI(t *testing.T) {
	t.Parallel()
	w := httptest.NewRecorder()
	api.Handler(api.Options{Service: struct{ api.Service }{}}).ServeHTTP(w, httptest.NewRequest("GET", "/v1/openapi.json", nil))
	for _, release := range baseline.Releases()[2:] { // earlier ones have only openapi.txt
		released := releasedOpenAPI(t, release, w.Body.Bytes())
		changes := func(text []byte) []string {
			var current jsonObject
			if err := json.Unmarshal(text, &current); err != nil {
				t.Fatal(err)
			}
			return openAPIChanges("", released, current, requestSchemas(released))
		}
		for _, change := range changes(w.Body.Bytes()) {
			t.Errorf("changed since release %s: %s", release, change)
		}
		for from, to := range map[string]string{
			`"/v1/drain"`:               `"/v1/flush"`,
			`"x-scoped":true`:           `"x-scoped":false`,
			`"int64"`:                   `"int32"`,
			`"required":["prefix"`:      `"required":["quota_bytes","prefix"`,
			`"required":["time",`:       `"required":[`,
			`"RollbackVolume":{`:        `"RollbackVolume":{"required":["at"],`,
			`"operationId":"getStatus"`: `"operationId":"getStatus","parameters":[{"name":"x","required":true}]`,
		} {
			if len(changes(bytes.ReplaceAll(w.Body.Bytes(), []byte(from), []byte(to)))) == 0 {
				t.Errorf("the comparison misses a change of %s to %s", from, to)
			}
		}
	}
}

func releasedOpenAPI(t *testing.T, release baseline.Release, current []byte) (doc jsonObject) {
	name := release.Path("openapi.json.gz")
	if release.Recording() {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, err := w.Write(current)
		if err := errors.Join(err, w.Close(), os.WriteFile(name, packed.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	packed, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		err = json.NewDecoder(r).Decode(&doc)
	}
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// requestSchemas returns the names of the schemas that occur in request bodies, at any depth.
func requestSchemas(doc jsonObject) map[string]bool {
	found, reference := map[string]bool{}, regexp.MustCompile(`#/components/schemas/(\w+)`)
	var visit func(any)
	visit = func(v any) {
		for _, m := range reference.FindAllStringSubmatch(fmt.Sprint(v), -1) {
			if !found[m[1]] {
				found[m[1]] = true
				visit(doc["components"].(jsonObject)["schemas"].(jsonObject)[m[1]])
			}
		}
	}
	for _, methods := range doc["paths"].(jsonObject) {
		for _, op := range methods.(jsonObject) {
			visit(op.(jsonObject)["requestBody"])
		}
	}
	return found
}

// openAPIChanges lists the differences between two parts of a document that are not additions.
func openAPIChanges(at string, released, current jsonObject, inRequests map[string]bool) (changes []string) {
	list := func(v any) []any { l, _ := v.([]any); return l }
	lacks := func(l, v any) bool {
		return !slices.ContainsFunc(list(l), func(x any) bool { return reflect.DeepEqual(x, v) })
	}
	name := strings.TrimPrefix(at, "/components/schemas/")
	request := inRequests[name]
	if was, is := list(released["required"]), list(current["required"]); request && beforeRelaxation(name, was) != beforeRelaxation(name, is) {
		changes = append(changes, fmt.Sprintf("%s required %v, and now requires %v", at, was, is))
	}
	for _, p := range list(current["parameters"]) {
		if p.(jsonObject)["required"] == true && lacks(released["parameters"], p) {
			changes = append(changes, fmt.Sprintf("%s now requires %v", at, p))
		}
	}
	for key, was := range released {
		wasObject, _ := was.(jsonObject)
		isObject, _ := current[key].(jsonObject)
		switch {
		case wasObject != nil && isObject != nil:
			changes = append(changes, openAPIChanges(at+"/"+key, wasObject, isObject, inRequests)...)
		case key == "summary" && wasObject == nil, key == "required" && request:
		case list(was) != nil && (key == "required" || key == "parameters"):
			for _, item := range list(was) {
				if lacks(current[key], item) {
					changes = append(changes, fmt.Sprintf("%s/%s lacks %v", at, key, item))
				}
			}
		case !reflect.DeepEqual(was, current[key]):
			changes = append(changes, fmt.Sprintf("%s/%s was %v, and is %v", at, key, was, current[key]))
		}
	}
	return changes
}
