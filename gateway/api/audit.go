package api

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// LocalUserNamer is an audit log that can name the user at the other end of a unix socket.
type LocalUserNamer interface {
	LocalUser(ctx context.Context) string
}

// UnknownCaller is the principal of an audit entry whose request had no valid token.
const UnknownCaller = "@unknown"

// The outcomes of a transfer that are not the reason of an error.
const (
	outcomeStarted     = "started"
	outcomeAccessEnded = "access_ended"
)

// maxChanges bounds AuditEntry.Changes, in bytes. One change may be longer.
const maxChanges = 900

type principalKey struct{}

// PrincipalOf returns who has made the request that a Service is answering. For a request that was
// forwarded to a volume's owner, that is the forwarding node.
func PrincipalOf(ctx context.Context) Principal {
	p, _ := ctx.Value(principalKey{}).(Principal)
	return p
}

// auditPath returns the path and the known query parameters in their shortest form, so that
// needless escapes cannot push a name out of the entry. An unknown parameter may hold a secret,
// and so may a bucket's URL in the query of a route that is audited only when it is refused.
func (e *endpoint) auditPath(r *http.Request) string {
	path, query, given := e.Path, url.Values{}, r.URL.Query()
	for _, name := range e.pathParams {
		path = strings.Replace(path, "{"+name+"}", url.PathEscape(r.PathValue(name)), 1)
	}
	for _, name := range append(slices.Clone(e.queryParams), "idempotent") {
		if given.Has(name) && e.audited() {
			query.Set(name, given.Get(name))
		}
	}
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return path
}

// entry describes a request that has ended with err.
func (o *Options) entry(e *endpoint, c request, err error) AuditEntry {
	entry := AuditEntry{
		Principal: c.principal.Name, Role: c.principal.Role, Action: e.ID, Path: e.auditPath(c.http), Outcome: "ok",
		Remote: strings.TrimPrefix(c.http.RemoteAddr, "@"), // "@" is the address of a unix socket's client
	}
	if a, ok := o.Audit.(LocalUserNamer); ok {
		entry.User = a.LocalUser(c.http.Context())
	}
	if err != nil {
		entry.Outcome = string(publicError(err).Reason)
	}
	if c.in != nil && e.hasBody() && CodeOf(err) != CodeInvalid { // an invalid body may hold a secret in any field
		entry.Request = withoutSecrets(c.in, err != nil)
	}
	return entry
}

// record passes an entry to the Auditor. A Handler without one logs the requests that succeed.
func (o *Options) record(entry AuditEntry) {
	if o.Audit != nil {
		o.Audit.Record(entry)
	} else if entry.Outcome == "ok" {
		o.Logger.Info("admin request", "action", entry.Action, "path", entry.Path, "principal", entry.Principal)
	}
}

// recordResult records a request. The changes of an import follow in as many entries as they need.
func (o *Options) recordResult(entry AuditEntry, c request, result any) {
	imported, _ := result.(Imported)
	if in, ok := c.in.(*ImportConfig); ok && !in.DryRun {
		for _, change := range imported.Changes {
			if entry.Changes != "" && len(entry.Changes)+len(change) > maxChanges {
				o.record(entry)
				entry.Changes = ""
			}
			entry.Changes = strings.TrimPrefix(entry.Changes+"; "+change, "; ")
		}
	}
	o.record(entry)
}

// refuse answers a caller that may not use a route. The Auditor limits what a flood of refusals
// adds to its log and to the process log.
func (o *Options) refuse(e *endpoint, w http.ResponseWriter, r *http.Request, p Principal, err error) {
	if o.Audit == nil {
		o.fail(w, r, p, err)
		return
	}
	c := request{http: r, principal: p}
	if p.Name == "" {
		c.principal.Name = UnknownCaller
	} else if e.audited() && !e.is(largeBody) {
		if parsed, invalid := e.parse(w, r); invalid == nil {
			c.in = parsed.in
		}
	}
	o.record(o.entry(e, c, err))
	writeError(w, publicError(err))
}

var secretField = regexp.MustCompile(`secret|pass|token|key|export|credentials`)

// withoutSecrets returns a request body as JSON, without its secret and its unset fields. A request
// may fail before its bucket URLs are checked for credentials, so a failed one loses those too.
func withoutSecrets(in any, failed bool) string {
	if r, ok := in.(*ChangeSettings); ok {
		in = r.forAudit()
	}
	var fields map[string]json.RawMessage
	text, _ := json.Marshal(in) // it was decoded from a JSON object
	_ = json.Unmarshal(text, &fields)
	maps.DeleteFunc(fields, func(name string, value json.RawMessage) bool {
		unchecked := failed && (name == "from" || name == "to" || name == "url" || name == "source")
		return unchecked || secretField.MatchString(name) || string(value) == "null" || string(value) == `""`
	})
	text, _ = json.Marshal(fields)
	return string(text)
}
