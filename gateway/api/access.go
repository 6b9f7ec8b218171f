package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// Role says what a caller may do.
type Role string

// Each role includes the ones before it.
const (
	RoleViewer      Role = "viewer"      // reads
	RoleSnapshotter Role = "snapshotter" // takes and deletes snapshots named with FrozenPrefix; always has a scope
	RoleOperator    Role = "operator"    // manages volumes, targets and ACLs, and drains nodes
	RoleAdmin       Role = "admin"       // manages tokens, membership and buckets, and reads the audit log
)

// Includes reports whether r may do what other may. An unknown role may do nothing.
func (r Role) Includes(other Role) bool {
	order := []Role{RoleViewer, RoleSnapshotter, RoleOperator, RoleAdmin}
	need := slices.Index(order, other)
	return need >= 0 && slices.Index(order, r) >= need
}

// Principal is an authenticated caller. Built-in names begin with "@", which no token's name does.
type Principal struct {
	Name  string `json:"name"`
	Role  Role   `json:"role"`
	Scope Scope  `json:"scope,omitzero"`
	// DeletionDelaySeconds is the caller's deletion delay, in the reply of WhoAmI.
	DeletionDelaySeconds float64 `json:"deletion_delay_seconds,omitempty"`
}

// Authenticator names the caller of a request. An open stream calls it again before each event.
type Authenticator interface {
	Authenticate(*http.Request) (Principal, bool)
}

// AuthenticatorFunc is a function that is an Authenticator.
type AuthenticatorFunc func(*http.Request) (Principal, bool)

// Authenticate implements Authenticator.
func (f AuthenticatorFunc) Authenticate(r *http.Request) (Principal, bool) { return f(r) }

// Auditor records the requests that ask for a change or for a volume's data, with their outcome,
// and all that are refused for lack of permission. Anyone can cause the latter.
type Auditor interface {
	Record(AuditEntry)
}

// AuditLimiter is implemented by an Auditor that limits how much each caller may add.
type AuditLimiter interface {
	// Admit returns an error if a request that would be recorded must be refused.
	Admit(Principal) error
}

// AccessService is implemented by a Service that has named tokens and an audit log.
type AccessService interface {
	AccessTokens(ctx context.Context) ([]AccessToken, error)
	// CreateAccessToken returns the only copy of the secret.
	CreateAccessToken(ctx context.Context, r CreateAccessToken) (AccessToken, error)
	RevokeAccessToken(ctx context.Context, name string) error
	// Audit returns this node's latest audit entries and some earlier ones, newest last.
	Audit(ctx context.Context) ([]AuditEntry, error)
	// ClusterAudit is Audit for all nodes.
	ClusterAudit(ctx context.Context) (Gathered[AuditEntry], error)
}

// CreateAccessToken asks for a new API token.
type CreateAccessToken struct {
	Name         string   `json:"name"`
	Role         Role     `json:"role"`
	Scope        Scope    `json:"scope,omitzero"`
	ValidSeconds *float64 `json:"valid_seconds,omitempty"` // nil: it does not expire
}

// AccessToken is a named API token. It is valid on every node of a cluster.
type AccessToken struct {
	Name    string     `json:"name"`
	Role    Role       `json:"role"`
	Created time.Time  `json:"created"`
	Secret  string     `json:"secret,omitempty"` // only from CreateAccessToken
	Scope   Scope      `json:"scope,omitzero"`
	Expires *time.Time `json:"expires,omitempty"`
	// CreatedBy names the caller that created the token. OutlivesCreator means that the caller's own
	// token expires sooner. Both are stored only from format level 6.
	CreatedBy       string `json:"created_by,omitempty"`
	OutlivesCreator bool   `json:"outlives_creator,omitempty"`
	// LastUsed may lack the last hour's uses at other nodes. Below format level 6 it has only the
	// uses at this node since it started.
	LastUsed *time.Time `json:"last_used,omitempty"`
}

// AuditEntry records who asked for a change.
type AuditEntry struct {
	Time      time.Time `json:"time"`
	Node      string    `json:"node"` // that received the request
	Principal string    `json:"principal"`
	Role      Role      `json:"role"`
	Remote    string    `json:"remote,omitempty"` // the caller's address
	Action    string    `json:"action"`           // the OpenAPI operation ID
	Path      string    `json:"path"`
	Request   string    `json:"request,omitempty"` // the body as JSON, without secrets
	Outcome   string    `json:"outcome"`           // "ok", "started", "access_ended", or the reason of the error
	// AlreadyAbsent marks an idempotent deletion that found nothing to delete.
	AlreadyAbsent bool `json:"already_absent,omitempty"`
	// User is the local user behind a request on the socket, such as "alice as root".
	User string `json:"user,omitempty"`
	// Changes lists what an import has changed, separated by "; ". Further entries continue a long list.
	Changes string `json:"changes,omitempty"`
	// Omitted counts the caller's refused requests before this one that have no entry.
	Omitted int `json:"omitted,omitempty"`
}

// WhoAmI returns the caller's name and role.
func (c *Client) WhoAmI(ctx context.Context) (Principal, error) {
	return call[Principal](ctx, c, http.MethodGet, "/v1/whoami", nil)
}

// AccessTokens implements AccessService.
func (c *Client) AccessTokens(ctx context.Context) ([]AccessToken, error) {
	return call[[]AccessToken](ctx, c, http.MethodGet, "/v1/tokens", nil)
}

// CreateAccessToken implements AccessService.
func (c *Client) CreateAccessToken(ctx context.Context, r CreateAccessToken) (AccessToken, error) {
	return call[AccessToken](ctx, c, http.MethodPost, "/v1/tokens", r)
}

// RevokeAccessToken implements AccessService.
func (c *Client) RevokeAccessToken(ctx context.Context, name string) error {
	return only(call[struct{}](ctx, c, http.MethodDelete, "/v1/tokens/"+url.PathEscape(name), nil))
}

// Audit implements AccessService.
func (c *Client) Audit(ctx context.Context) ([]AuditEntry, error) {
	return call[[]AuditEntry](ctx, c, http.MethodGet, "/v1/audit", nil)
}

// ClusterAudit implements AccessService.
func (c *Client) ClusterAudit(ctx context.Context) (Gathered[AuditEntry], error) {
	return call[Gathered[AuditEntry]](ctx, c, http.MethodGet, "/v1/cluster/audit", nil)
}
