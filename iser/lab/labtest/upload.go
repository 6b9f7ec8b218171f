package labtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
)

// Upload copies a file of this machine into the guest.
func (g *Guest) Upload(from, to string) {
	g.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, from)
	}))
	defer server.Close()
	g.Run(fmt.Sprintf("busybox wget -q -O '%s' http://%s/file",
		strings.ReplaceAll(to, "'", `'\''`), Portal(g.t, server.Listener.Addr().String())))
}
