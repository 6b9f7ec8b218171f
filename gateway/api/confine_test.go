package api

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestScopeRules(t *testing.T) {
	for _, e := range table() {
		if !e.is(scoped) {
			continue
		}
		pattern := e.pattern()
		if e.hasBody() != (e.scopeRules != nil) {
			t.Errorf("%s needs scopedBody if, and only if, it has a body", pattern)
		}
		if e.serve != nil && e.ID != "getOpenAPI" {
			t.Errorf("%s writes its own reply, so nothing would confine it", pattern)
		}
		if e.is(betweenNodes) || e.Role == RoleAdmin {
			t.Errorf("%s must not be open to scoped tokens", pattern)
		}
	}
}

func TestScopedTokenNeedsAScopeRouter(t *testing.T) {
	scoped := func(*http.Request) (Principal, bool) {
		return Principal{Name: "t", Role: RoleOperator, Scope: Scope{Prefix: "p"}}, true
	}
	h := Handler(Options{Service: struct{ Service }{}, Auth: AuthenticatorFunc(scoped), Logger: slog.New(slog.DiscardHandler)})
	w := httptest.NewRecorder()
	if h.ServeHTTP(w, httptest.NewRequest("GET", "/v1/volumes", nil)); w.Code != http.StatusForbidden {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
