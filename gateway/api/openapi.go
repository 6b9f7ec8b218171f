package api

import (
	"net/http"
	"reflect"
	"slices"

	"github.com/danielgtaylor/huma/v2"
)

// openAPI describes the route table. Only the schemas come from huma: its handlers would change the
// released status codes and error bodies.
func openAPI() *huma.OpenAPI {
	schemas := huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer)
	doc := &huma.OpenAPI{
		OpenAPI: "3.1.0", Info: &huma.Info{Title: "isergate", Version: "1"},
		Security: []map[string][]string{{"token": {}}},
		Components: &huma.Components{
			Schemas: schemas, SecuritySchemes: map[string]*huma.SecurityScheme{"token": {Type: "http", Scheme: "bearer"}},
		},
	}
	for _, e := range table() {
		if !e.is(betweenNodes) {
			doc.AddOperation(e.operation(schemas))
		}
	}
	for _, s := range schemas.Map() {
		s.AdditionalProperties = nil // later releases add fields
	}
	return doc
}

func (e *endpoint) operation(schemas huma.Registry) *huma.Operation {
	content := func(kind string, t reflect.Type) map[string]*huma.MediaType {
		if kind == octetStream {
			return map[string]*huma.MediaType{kind: {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}}}
		}
		return map[string]*huma.MediaType{kind: {Schema: schemas.Schema(t, true, "Empty")}}
	}
	op := &huma.Operation{
		Method: e.Method, Path: e.Path, OperationID: e.ID, Summary: e.Summary,
		Description: "Requires the role " + string(e.Role) + ".", Extensions: map[string]any{"x-role": e.Role, "x-scoped": e.is(scoped)},
		Responses: map[string]*huma.Response{
			"200":     {Description: "Success", Content: content(e.contentType, e.out)},
			"default": {Description: "Failure", Content: content("application/json", reflect.TypeFor[errorReply]())},
		},
	}
	if e.Method == http.MethodGet {
		op.Responses["200"].Headers = map[string]*huma.Param{StaleHeader: {
			Schema: &huma.Schema{Type: huma.TypeBoolean}, Description: "No quorum: the reply may lack completed changes.",
		}}
	}
	for i, name := range slices.Concat(e.pathParams, e.queryParams) {
		p := &huma.Param{Name: name, In: "query", Schema: &huma.Schema{Type: huma.TypeString}}
		if i < len(e.pathParams) {
			p.In, p.Required = "path", true
		}
		switch name {
		case "lun", "limit":
			p.Schema.Type = huma.TypeInteger
		case "label":
			p.Schema = &huma.Schema{Type: huma.TypeArray, Items: p.Schema}
		}
		op.Parameters = append(op.Parameters, p)
	}
	if e.is(repeatable) {
		op.Parameters = append(op.Parameters, &huma.Param{
			Name: "idempotent", In: "query", Schema: &huma.Schema{Type: huma.TypeBoolean},
			Description: "Succeed if the requested state is already reached.",
		})
	}
	if e.is(binaryBody) {
		op.RequestBody = &huma.RequestBody{Required: true, Content: content(octetStream, nil)}
	}
	if e.hasBody() {
		op.RequestBody = &huma.RequestBody{Required: e.Method != http.MethodDelete, Content: content("application/json", e.in)}
		schemas.Schema(e.in, false, "").Required = e.required
	}
	return op
}
