package api

import (
	"context"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// Route describes one route of the API.
type Route struct {
	Method  string
	Path    string // with parameters in braces
	ID      string // the OpenAPI operation ID, and the action in the audit log
	Role    Role   // the least that may call it
	Summary string
}

// Routes lists every route under /v1.
func Routes() (routes []Route) {
	for _, e := range table() {
		routes = append(routes, e.Route)
	}
	return routes
}

// option is a trait, requires or scopedBody.
type option interface{ apply(*endpoint) }

// requires lists, for the OpenAPI document, the fields of the body without which every request fails.
type requires string

func (r requires) apply(e *endpoint) { e.required = strings.Fields(string(r)) }
func (t trait) apply(e *endpoint)    { e.traits = append(e.traits, t) }

// trait changes how a route is served.
type trait int

const (
	current          trait = iota // refused while the node's view of its cluster may be arbitrarily old
	atRouter                      // the Router answers, with the views of all owners
	atOwner                       // the owner of the volume {name} answers
	orHere                        // this node answers if the owner is unavailable
	orHereIfOrphaned              // the same, but only if no in-sync replica is online
	refresh                       // this node catches up with the owner's change before it replies
	propagate                     // the other reachable nodes apply the change before this one replies
	repeatable                    // accepts ?idempotent=true
	largeBody                     // the body may hold an Export
	binaryBody                    // the handler reads the body itself, at any length
	strictQuery                   // an unknown query parameter is an error, because ignoring it gives wrong data
	betweenNodes                  // left out of the OpenAPI document
	scoped                        // open to scoped tokens: the path names the volume, or the handler uses ScopeOf
	byFormerName                  // {name} may be a deleted volume's, so the handler checks the scope
	socketIfDelayed               // closed to tokens while there is a deletion delay, which it could get around
)

// endpoint is a row of the table.
type endpoint struct {
	Route
	binding
	pathParams, queryParams []string
	traits                  []trait
	required                []string
	scopeRules              scopeRules
	snapshotterRule         snapshotterRule
}

func (e *endpoint) is(t trait) bool { return slices.Contains(e.traits, t) }

// audited reports whether a route asks for a change or returns a volume's data.
func (e *endpoint) audited() bool { return e.Method != http.MethodGet || e.contentType == octetStream }

// route takes a pattern of the form "METHOD /path/{parameter}?query&query".
func route(pattern, id string, role Role, summary string, b binding, options ...option) endpoint {
	method, rest, _ := strings.Cut(pattern, " ")
	path, query, hasQuery := strings.Cut(rest, "?")
	e := endpoint{Route: Route{method, path, id, role, summary}, binding: b}
	for _, o := range options {
		o.apply(&e)
	}
	for segment := range strings.SplitSeq(path, "/") {
		if strings.HasPrefix(segment, "{") {
			e.pathParams = append(e.pathParams, strings.Trim(segment, "{}"))
		}
	}
	if hasQuery {
		e.queryParams = strings.Split(query, "&")
	}
	return e
}

// request is an authorized and decoded call.
type request struct {
	ctx        context.Context
	args       []string // the path parameters, then the query parameters
	in         any      // points to the body
	http       *http.Request
	body       io.Reader // with binaryBody
	principal  Principal
	authorized func() bool // checks the credentials again
}

// none is the type of an absent body, and of an empty reply.
type none = struct{}

// binding connects a route with a method of an interface. Either invoke or serve is set.
type binding struct {
	service, in, out reflect.Type
	contentType      string
	invoke           func(service any, c request) (any, error)
	serve            func(service any, c request, w http.ResponseWriter) error
}

func (b *binding) hasBody() bool { return b.in != reflect.TypeFor[none]() }

func bind[S, In, Out any](f func(S, request, In) (Out, error)) binding {
	return binding{
		service: reflect.TypeFor[S](), in: reflect.TypeFor[In](), out: reflect.TypeFor[Out](), contentType: "application/json",
		invoke: func(s any, c request) (any, error) { return f(s.(S), c, *c.in.(*In)) },
	}
}

// interrupted is a failure after the reply has begun. The client sees only a short reply.
type interrupted struct{ error }

func (e interrupted) Unwrap() error { return e.error }

// raw binds a function that writes its own reply. Once it has written, it may fail only as interrupted.
func raw[S any](contentType string, f func(S, request, http.ResponseWriter) error) binding {
	return binding{
		service: reflect.TypeFor[S](), in: reflect.TypeFor[none](), out: reflect.TypeFor[any](), contentType: contentType,
		serve: func(s any, c request, w http.ResponseWriter) error { return f(s.(S), c, w) },
	}
}

// The adapters below bind methods by their shape. Those named do... return only an error.

func plain[S, Out any](f func(S, context.Context) (Out, error)) binding {
	return bind(func(s S, c request, _ none) (Out, error) { return f(s, c.ctx) })
}

func named[S, Out any](f func(S, context.Context, string) (Out, error)) binding {
	return bind(func(s S, c request, _ none) (Out, error) { return f(s, c.ctx, c.args[0]) })
}

func named2[S, Out any](f func(S, context.Context, string, string) (Out, error)) binding {
	return bind(func(s S, c request, _ none) (Out, error) { return f(s, c.ctx, c.args[0], c.args[1]) })
}

func body[S, In, Out any](f func(S, context.Context, In) (Out, error)) binding {
	return bind(func(s S, c request, in In) (Out, error) { return f(s, c.ctx, in) })
}

func namedBody[S, In, Out any](f func(S, context.Context, string, In) (Out, error)) binding {
	return bind(func(s S, c request, in In) (Out, error) { return f(s, c.ctx, c.args[0], in) })
}

func do[S any](f func(S, context.Context) error) binding {
	return bind(func(s S, c request, _ none) (none, error) { return none{}, f(s, c.ctx) })
}

func doNamed[S any](f func(S, context.Context, string) error) binding {
	return bind(func(s S, c request, _ none) (none, error) { return none{}, f(s, c.ctx, c.args[0]) })
}

func doNamedBody[S, In any](f func(S, context.Context, string, In) error) binding {
	return bind(func(s S, c request, in In) (none, error) { return none{}, f(s, c.ctx, c.args[0], in) })
}
