package api

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	"github.com/google/uuid"
)

// Scope confines a token to the volumes whose names have a prefix. The zero Scope is everything.
type Scope struct {
	Prefix string `json:"prefix"`
	// QuotaBytes bounds the sum of their sizes, in the token's own requests. 0 is unlimited.
	QuotaBytes int64 `json:"quota_bytes,omitempty"`
	// AllowPinning lets the token set a volume's cache mode. Pins take space that all volumes share.
	AllowPinning bool `json:"allow_pinning,omitempty"`
	// MaxVolumes bounds their number, and MaxHosts that of the hosts to which they are attached, in
	// the token's own requests. 0 is unlimited. They need format level 6.
	MaxVolumes int `json:"max_volumes,omitempty"`
	MaxHosts   int `json:"max_hosts,omitempty"`
}

// Includes reports whether a volume's name, or another scope's prefix, is in the scope.
func (s Scope) Includes(name string) bool { return strings.HasPrefix(name, s.Prefix) }

// Require refuses a name that is outside the scope. It reveals nothing, because it does not look
// the name up. A UUID passes: the caller must check the name of the volume that it finds.
func (s Scope) Require(name string) error {
	if _, err := uuid.Parse(name); err == nil || s.Includes(name) {
		return nil
	}
	return errOutOfScope("the name %.80q is outside the token's scope: use a name that begins with %q", name, s.Prefix)
}

func errOutOfScope(format string, args ...any) error {
	return Errorf(CodeForbidden, "permission denied: "+format, args...).Because(ReasonOutOfScope)
}

type scopeKey struct{}

// ScopeOf returns the scope of the request that a Service is answering. The Service enforces its
// quota.
func ScopeOf(ctx context.Context) Scope {
	s, _ := ctx.Value(scopeKey{}).(Scope)
	return s
}

// scopeHeader carries the scope of a request from the node that has checked it to the volume's owner.
// Releases up to 0.4.0 know only scopeHeader, which has the quota and the prefix.
const (
	scopeHeader      = "Isergate-Scope"
	wholeScopeHeader = "Isergate-Whole-Scope"
)

func forwardScope(ctx context.Context, h http.Header) {
	if s := ScopeOf(ctx); s != (Scope{}) {
		h.Set(scopeHeader, strconv.FormatInt(s.QuotaBytes, 10)+" "+s.Prefix)
		whole, _ := json.Marshal(s) // plain values always encode
		h.Set(wholeScopeHeader, string(whole))
	}
}

func withForwardedScope(ctx context.Context, h http.Header) context.Context {
	var whole Scope
	if json.Unmarshal([]byte(h.Get(wholeScopeHeader)), &whole) == nil {
		return context.WithValue(ctx, scopeKey{}, whole)
	}
	quota, prefix, _ := strings.Cut(h.Get(scopeHeader), " ")
	bytes, err := strconv.ParseInt(quota, 10, 64)
	if err != nil {
		return ctx
	}
	return context.WithValue(ctx, scopeKey{}, Scope{Prefix: prefix, QuotaBytes: bytes, AllowPinning: true}) // the sender has checked that
}

// ScopeRouter is implemented by a Router that can confine requests. Without one, a Handler refuses
// scoped tokens.
type ScopeRouter interface {
	// Resolve returns the UUID and name of a volume that is given by name or UUID. A deleted
	// volume has a Trash with its former name.
	Resolve(volume string) (Volume, bool)
	// TargetScope returns the prefix of the token that made a host's target, or "".
	TargetScope(target string) string
}

// GivenName returns the volume's name, or the one that it had before it was deleted.
func (v *Volume) GivenName() string {
	if v.Trash != nil {
		return v.Trash.Name
	}
	return v.Name
}
