package testsite

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func NewAccessToken(t *testing.T, n *Node, role api.Role) string {
	t.Helper()
	token, err := SocketClient(t, n).CreateAccessToken(t.Context(), api.CreateAccessToken{Name: string(role), Role: role})
	if err != nil {
		t.Fatal(err)
	}
	return token.Secret
}

// CallRemote sends a request to the handler of api.listen. A stream ends after its first event.
func CallRemote(n *Node, token, method, path string, body any) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if strings.HasSuffix(path, "/stream") {
		cancel()
	}
	text, _ := json.Marshal(body)
	path = strings.NewReplacer("{name}", "v", "{target}", IQN, "{initiator}", Initiator, "{lun}", "0").Replace(path)
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(string(text)))
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	n.Parts.RemoteHandler().ServeHTTP(w, r)
	return w
}

func (s *WorldSite) NewToken(r api.CreateAccessToken) string {
	token, err := s.Client().CreateAccessToken(s.W.T.Context(), r)
	NoError(s.W.T, err)
	time.Sleep(time.Second)
	return token.Secret
}

func (n *SimNode) WantReply(token, request string, body any, want api.Reason) {
	t := n.Site.W.T
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	reply := n.AsToken(token, method, path, body)
	var failure struct{ Error api.Error }
	if reply.Code != http.StatusOK {
		NoError(t, json.Unmarshal(reply.Body.Bytes(), &failure))
	}
	if failure.Error.Reason != want {
		t.Fatalf("%s %s: %d %s, want %q", request, Briefly(body), reply.Code, reply.Body, want)
	}
}

// CommandTimeout limits a request to the API, in simulated time.
const CommandTimeout = 35 * time.Second

// AsToken sends a request to the handler of a node's api.listen.
func (n *SimNode) AsToken(token, method, path string, body any) *httptest.ResponseRecorder {
	ctx, cancel := context.WithTimeout(n.Site.W.T.Context(), CommandTimeout)
	defer cancel()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) // plain values always encode
	}
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, bytes.NewReader(text))
	r.Header.Set("Authorization", "Bearer "+token)
	n.Gateway().Parts.RemoteHandler().ServeHTTP(w, r)
	return w
}
