package api

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestPortChecksLogNoWarning(t *testing.T) {
	var log strings.Builder
	server := httptest.NewUnstartedServer(nil)
	server.Config = NewHTTPServer(http.NotFoundHandler(), slog.New(slog.NewTextHandler(&log, nil)))
	states := make(chan http.ConnState, 8)
	server.Config.ConnState = func(_ net.Conn, s http.ConnState) { states <- s }
	server.StartTLS()
	defer server.Close()
	for _, c := range []struct {
		name  string
		act   func(*net.TCPConn)
		warns bool
	}{
		{"close", func(*net.TCPConn) {}, false},
		{"reset", func(c *net.TCPConn) { _ = c.SetLinger(0) }, false},
		{"plain HTTP", func(c *net.TCPConn) {
			_, _ = io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
			_, _ = io.ReadAll(c)
		}, true},
	} {
		conn, err := net.DialTCP("tcp", nil, server.Listener.Addr().(*net.TCPAddr))
		if err != nil {
			t.Fatal(err)
		}
		<-states // accepted
		c.act(conn)
		conn.Close()
		for <-states != http.StateClosed {
		}
		if (log.Len() > 0) != c.warns {
			t.Errorf("%s: the log has %q", c.name, &log)
		}
	}
}
