package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestStandInReusesOnlyDeletedObjects(t *testing.T) {
	s := newStandIn(make([]byte, 4*pageBytes))
	do := func(method, path, body string, want int) string {
		t.Helper()
		w := httptest.NewRecorder()
		if s.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body))); w.Code != want {
			t.Fatalf("%s %s: status %d, want %d", method, path, w.Code, want)
		}
		return w.Body.String()
	}
	kept, other := strings.Repeat("abc", pageBytes/2), strings.Repeat("x", 2*pageBytes)
	do("PUT", "/b/kept", kept, http.StatusOK)
	do("PUT", "/b/dead", other, http.StatusOK)
	do("PUT", "/b/new", other, http.StatusInsufficientStorage)
	do("POST", "/b?delete", "<Delete><Object><Key>dead</Key></Object></Delete>", http.StatusOK)
	do("PUT", "/b/new", other, http.StatusOK)
	do("GET", "/b/dead", "", http.StatusNotFound)
	if do("GET", "/b/kept", "", http.StatusOK) != kept {
		t.Error("the remaining object has changed")
	}
}
