package volumes

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// workingRequests succeed in this order. Each line has an operation ID and a body. An operation has
// a line for each of its alternative forms.
const workingRequests = `
	createVolume {"name":"v","size_bytes":1048576,"limits":{"max_iops":1000}}
	createVolume {"name":"w","size_bytes":1048576,"limits":{"max_bytes_per_second":10485760}}
	createSnapshot {"name":"s"}
	createGroupSnapshot {"volumes":["v"],"name":"g"}
	waitVolume {"level":"object"}
	deleteVolume {}
	restoreVolume {"from":"BUCKET","volume":"v"}
	rollbackVolume {"snapshot":"s"}
	cloneVolume {"name":"c","snapshot":"s"}
	cloneVolume {"name":"live"}
	createSchedule {"name":"count","volumes":["c"],"every_seconds":604800,"keep":1}
	createSchedule {"name":"tiers","volumes":["c"],"keep_yearly":1}
	createSchedule {"name":"selection","select":{},"keep_yearly":1}
	createTarget {"name":"TARGET"}
	mapLUN {"volume":"c"}
	addACL {"initiator":"HOST","chap_user":"u","chap_secret":"Zmlyc3Qtc2VjcmV0LTEy","mutual_user":"m","mutual_secret":"dGhpcmQtc2VjcmV0LTEy"}
	rotateCHAP {"chap_secret":"c2Vjb25kLXNlY3JldC0x","mutual_secret":"Zm91cnRoLXNlY3JldC0x"}
	createToken {"name":"t","role":"viewer","scope":{"prefix":"p","quota_bytes":1048576}}
	importConfig {"export":{"isergate_export":1}}
	changeNode {"state":"up"}
	addMirror {"name":"m","url":"OTHER/mirror","credentials":{}}
	addHost {"initiator":"iqn.2026-11.com.example:named"}
	changeHost {"transport":"tcp"}
	renameVolume {"name":"renamed"}`

// wellFormedRequests name what does not exist. Only their incomplete forms are sent, which must be invalid.
const wellFormedRequests = `
	rollbackVolume {"at":"2001-01-01T00:00:00Z"}
	repointBucket {"from":"OTHER/a","to":"OTHER/b"}
	silenceProblem {"duration_seconds":60}
	moveVolume {"node":"absent"}
	startMaintenance {"duration_seconds":60}
	beginImport {"source":"disk"}
	joinCluster {"token":"absent"}`

type openAPISchema struct {
	Ref        string `json:"$ref"`
	Required   []string
	Properties map[string]openAPISchema
}

type openAPISchemas map[string]openAPISchema

// omissions returns, for each required field at any depth, a copy of body without it. The copy is
// nil if body already lacks the field. An Export is a reply that callers send back whole.
func (all openAPISchemas) omissions(ref string, body map[string]any) map[string]map[string]any {
	out, schema := map[string]map[string]any{}, all[path.Base(ref)]
	if path.Base(ref) == "Export" {
		return nil
	}
	for _, field := range schema.Required {
		if out[field] = nil; body[field] != nil {
			out[field] = maps.Clone(body)
			delete(out[field], field)
		}
	}
	for field, property := range schema.Properties {
		inner, _ := body[field].(map[string]any)
		for name, without := range all.omissions(property.Ref, inner) {
			name = field + "." + name
			if out[name] = nil; without != nil {
				out[name] = maps.Clone(body)
				out[name][field] = without
			}
		}
	}
	return out
}

// callService sends a request without a token, because a node that has one cannot join a cluster.
func callService(n *Node, method, url string, body map[string]any) *httptest.ResponseRecorder {
	text, _ := json.Marshal(body)
	w := httptest.NewRecorder()
	api.Handler(api.Options{Service: n, Logger: slog.New(slog.DiscardHandler)}).ServeHTTP(w, httptest.NewRequest(method, url, bytes.NewReader(text)))
	return w
}

func TestOpenAPIRequiresOnlyWhatTheServerDoes(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, configs := StartCluster(t, 1)
		n := nodes[0]
		var doc struct {
			Paths map[string]map[string]struct {
				RequestBody struct {
					Content map[string]struct{ Schema openAPISchema }
				}
			}
			Components struct{ Schemas openAPISchemas }
		}
		if err := json.Unmarshal(callService(n, "GET", "/v1/openapi.json", nil).Body.Bytes(), &doc); err != nil {
			t.Fatal(err)
		}
		omissions := func(r api.Route, body map[string]any) map[string]map[string]any {
			return doc.Components.Schemas.omissions(doc.Paths[r.Path][strings.ToLower(r.Method)].RequestBody.Content["application/json"].Schema.Ref, body)
		}
		expand := strings.NewReplacer("TARGET", IQN, "HOST", Initiator, "BUCKET", configs[0].Bucket.URL, "OTHER", "file://"+t.TempDir(),
			"{name}", "v", "{host}", "h", "{target}", IQN, "{initiator}", Initiator, "{node}", n.Parts.Catalog.State().Node.String())
		routes, tried := api.Routes(), map[string]bool{}
		try := func(n *Node, requests string, succeed bool) {
			for line := range strings.Lines(strings.TrimSpace(expand.Replace(requests))) {
				id, text, _ := strings.Cut(strings.TrimSpace(line), " ")
				r := routes[slices.IndexFunc(routes, func(r api.Route) bool { return r.ID == id })]
				var body map[string]any
				if err := json.Unmarshal([]byte(text), &body); err != nil {
					t.Fatal(err)
				}
				for field, without := range omissions(r, body) {
					if without == nil {
						t.Errorf("%s %s lacks %s, which the document requires", id, text, field)
					} else if w := callService(n, r.Method, expand.Replace(r.Path), without); w.Code != http.StatusBadRequest && (!succeed || w.Code != http.StatusNotFound) {
						t.Errorf("%s without the required %s: %d %s", id, field, w.Code, w.Body)
					}
				}
				if tried[id] = true; !succeed {
					continue
				}
				if w := callService(n, r.Method, expand.Replace(r.Path), body); w.Code != http.StatusOK {
					t.Errorf("%s %s: %d %s", id, text, w.Code, w.Body)
				}
			}
		}
		try(n, workingRequests, true)
		alone := StartNode(t, NodeConfig(t)) // a member refuses every join
		try(alone, wellFormedRequests, false)
		for _, r := range routes {
			if !tried[r.ID] && len(omissions(r, nil)) > 0 {
				t.Errorf("%s has required fields: add it to workingRequests", r.ID)
			}
		}
	})
}
