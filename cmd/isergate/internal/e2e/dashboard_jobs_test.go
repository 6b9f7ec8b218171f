package e2e

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/iser/initiator"
)

// TestDashboardJobs provides web/test/jobs.test.ts with a standalone gateway whose upgrade is not
// finalized, behind a reverse proxy with basic authentication.
func TestDashboardJobs(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	need(t, "xz")
	const newHost = "iqn.2026-11.com.example:new-host"
	oldKey, _ := newMasterKey(t)
	g := newFixtureGateway(t).useKeys(oldKey)
	g.args = append(g.args, "--dashboard", "127.0.0.1:0")
	must(t, "tar", "-xf", baseline.First.Path("standalone.tar.xz"), "--no-same-owner", "-C", g.dir)
	g.start().awaitState("v", "available")

	var held func() // ends the session that "hold" has opened
	startScript(t, "jobs.test.ts").serve(func(verb, arg string) string {
		switch verb {
		case "isergate":
			return g.run(strings.Fields(arg)...)
		case "api":
			_, reply := g.callAPI("GET", arg, "")
			return reply
		case "proxied-link":
			link, _, _ := strings.Cut(g.run("dashboard"), "\n")
			return behindBasicAuth(t, link)
		case "log-in": // TARGET [CHAP secret]
			name, secret, _ := strings.Cut(arg, " ")
			o := g.options(overTCP, newHost, name)
			if secret != "" {
				o.CHAP = &initiator.CHAP{User: "u", Secret: secret}
			}
			s, err := initiator.Dial(t.Context(), o)
			if err != nil {
				return "refused"
			}
			s.Kill()
			return "accepted"
		case "disks": // INITIATOR TARGET USER SECRET
			words := strings.Fields(arg)
			o := g.options(overTCP, words[0], words[1])
			o.CHAP = &initiator.CHAP{User: words[2], Secret: words[3]}
			return fmt.Sprint(countDisks(t, o))
		case "hold":
			held = g.path(arg, newHost).Kill
		case "let-go":
			held()
		case "written-blocks":
			p, data := g.path(arg, newHost), make([]byte, 512*512)
			defer p.Kill()
			p.do([]byte{0x12, 0, 0, 0, 36, 0}, nil, make([]byte, 36)) // after a revert, a host must scan the disk
			p.do([]byte{0x25, 9: 0}, nil, make([]byte, 8))
			if status := p.do([]byte{0x28, 0, 0, 0, 0, 0, 0, 2, 0, 0}, nil, data); status != 0 {
				t.Fatalf("READ: status %02Xh", status)
			}
			return fmt.Sprint(bytes.Count(data, []byte{1}) / 512)
		case "reserve":
			const register, reserve, writeExclusive = 0, 1, 1
			p := g.path(arg, newHost)
			p.reserveOut(register, 0, 0, 0xA, 0)
			p.reserveOut(reserve, writeExclusive, 0xA, 0, 0)
		case "write": // TARGET VOLUME TIMES
			words := strings.Fields(arg)
			times, _ := strconv.Atoi(words[2])
			p := g.path(words[0], newHost)
			defer p.Kill()
			for ; times > 0; times-- {
				if status := p.do([]byte{0x2A, 0, 0, 0, 0, byte(times), 0, 1, 0, 0}, bytes.Repeat([]byte{1}, 128<<10), nil); status != 0 {
					t.Fatalf("WRITE: status %02Xh", status)
				}
				g.run("volume", "wait", words[1], "--level", "object")
			}
		case "write-and-corrupt": // TARGET VOLUME
			name, volume, _ := strings.Cut(arg, " ")
			data := make([]byte, 128<<10)
			_, _ = rand.Read(data)
			if status := g.path(name, newHost).do([]byte{0x2A, 0, 0, 0, 0, 0, 0, 1, 0, 0}, data, nil); status != 0 {
				t.Fatalf("WRITE: status %02Xh", status)
			}
			g.run("volume", "wait", volume, "--level", "object")
			g.run("volume", "prefetch", volume)
			for file := range strings.FieldsSeq(must(t, "find", g.dir+"/bucket", "-size", "+100k", "-path", "*"+g.show(volume).UUID+"*")) {
				if err := os.WriteFile(file, []byte("XXXX"+fileText(t, file)[4:]), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		case "await-member":
			if poll(time.Minute, func() bool { return strings.Contains(g.try("status", "--output", "json").stdout, `"member": true`) }) {
				return "member"
			}
		case "add-key":
			key, id := newMasterKey(t)
			g.putFile("keys", key+oldKey)
			return id
		default:
			t.Fatalf("unknown request %q", verb)
		}
		return ""
	})
}

// countDisks logs in, and returns how many of the first LUNs the initiator can open.
func countDisks(t *testing.T, o initiator.Options) (n int) {
	s, err := initiator.Dial(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Kill()
	for lun := range uint16(4) {
		if _, err := s.OpenLUN(t.Context(), lun); err == nil {
			n++
		}
	}
	return n
}

// behindBasicAuth returns the equivalent of a login link at a reverse proxy that requires a
// password and serves the dashboard below a path.
func behindBasicAuth(t *testing.T, link string) string {
	base, fragment, _ := strings.Cut(link, "#")
	upstream, err := url.Parse(base)
	if err != nil {
		t.Fatal(err)
	}
	proxy := http.StripPrefix("/storage", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(upstream) }})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "user" || password != "word" {
			w.Header().Set("WWW-Authenticate", `Basic realm="proxy"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.CloseClientConnections() // the overview's stream
		server.Close()
	})
	return fmt.Sprintf("http://user:word@%s/storage/#%s", server.Listener.Addr(), fragment)
}
