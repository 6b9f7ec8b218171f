package api

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"
)

// mockNodes starts a server for each behaviour. calls returns those that were asked since its last call.
func mockNodes(t *testing.T, behaviours string) (c *Client, calls func() string) {
	var mu sync.Mutex
	var asked, addresses []string
	var ca []byte
	for _, behaviour := range strings.Fields(behaviours) {
		s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			asked = append(asked, behaviour)
			mu.Unlock()
			_, _ = io.Copy(io.Discard, r.Body)
			switch behaviour {
			case "ok":
				write(w, http.StatusOK, Volume{Name: behaviour})
			case "stale":
				w.Header().Set(StaleHeader, "true")
				write(w, http.StatusOK, Volume{Name: behaviour})
			case "dies":
				panic(http.ErrAbortHandler)
			case "hangs":
				<-r.Context().Done()
			default:
				write(w, httpStatus[Code(behaviour)], errorReply{Errorf(Code(behaviour), "no")})
			}
		}))
		t.Cleanup(s.Close)
		address := s.URL
		if behaviour == "down" {
			address = "unix:" + t.TempDir() + "/none"
		}
		addresses, ca = append(addresses, address), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	}
	c, err := NewFailoverClient(addresses, ClientOptions{CAPEM: string(ca)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c, func() string {
		mu.Lock()
		defer mu.Unlock()
		defer func() { asked = nil }()
		return strings.Join(asked, " ")
	}
}

func TestFailover(t *testing.T) {
	ctx := t.Context()
	read := func(c *Client) (Volume, error) { return c.Volume(ctx, "v") }
	create := func(c *Client) (Volume, error) { return c.CreateVolume(ctx, CreateVolume{}) }
	repeatable := func(c *Client) (Volume, error) { return c.CloneVolume(Idempotent(ctx), "a/b", CloneVolume{}) }
	rollback := func(c *Client) (Volume, error) { return c.RollbackVolume(Idempotent(ctx), "v", RollbackVolume{}) }
	for _, q := range []struct {
		nodes         string
		call          func(*Client) (Volume, error)
		asked, result string
	}{
		{"down dies unavailable denied stale ok", read, "dies unavailable denied stale ok", "ok"},
		{"down stale dies", read, "stale dies", "stale"},
		{"not_found ok", read, "not_found", "not_found"},
		{"down denied", read, "denied", "denied"},
		{"down denied ok", create, "denied ok", "ok"},
		{"dies ok", create, "dies", "unknown"},
		{"unavailable ok", create, "unavailable", "unavailable"},
		{"dies unavailable ok", repeatable, "dies unavailable ok", "ok"},
		{"down dies unavailable", repeatable, "dies unavailable", "unknown"},
		{"dies ok", rollback, "dies", "unknown"},
	} {
		c, calls := mockNodes(t, q.nodes)
		v, err := q.call(c)
		result := v.Name
		if errors.Is(err, ErrOutcomeUnknown) {
			result = "unknown"
		} else if err != nil {
			result = string(CodeOf(err))
		}
		if asked := calls(); asked != q.asked || result != q.result || c.Stale() != (result == "stale") {
			t.Errorf("%s: asked %q, got %s (%v); want %q and %s", q.nodes, asked, result, err, q.asked, q.result)
		}
	}
}

func TestFailoverLeavesANodeThatHangs(t *testing.T) {
	c, _ := mockNodes(t, "hangs ok")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := c.Volume(ctx, "v"); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	for range 2 {
		if v, err := c.Volume(t.Context(), "v"); err != nil || v.Name != "ok" {
			t.Fatalf("%+v, %v", v, err)
		}
	}
}
