package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

// TestDashboardFleet provides web/test/large.test.ts with many volumes.
func TestDashboardFleet(t *testing.T) {
	testtier.Long.Only(t)
	needBrowser(t)
	t.Run("standalone", func(t *testing.T) {
		g := newGateway(t, "--open", "--dashboard", "127.0.0.1:0").start()
		createFleet(g, 1000)
		startScript(t, "large.test.ts").serve(func(verb, arg string) string {
			if verb == "volumes" {
				return "1000"
			}
			return g.run(strings.Fields(arg)...)
		})
	})
	t.Run("cluster", func(t *testing.T) {
		store := s3test.New(t, s3test.Versitygw)
		if err := store.CreateBucket(t.Context(), "isergate"); err != nil {
			t.Fatal(err)
		}
		started := 0
		prepare := func(g *gatewayProcess) {
			started++
			g.env, g.args = store.Env(), append(g.args, "--dashboard", "127.0.0.1:0", "--name", fmt.Sprint("gw", started))
		}
		c := startNodes(t, store.URL("isergate", "site"), 3, nil, prepare)
		g := c.all[0]
		createFleet(g, 200)
		startScript(t, "large.test.ts").serve(func(verb, arg string) string {
			switch verb {
			case "volumes":
				return "200"
			case "kill-node":
				c.all[2].kill()
			case "stop-s3":
				store.Kill()
			case "start-s3":
				if err := store.Restart(t.Context()); err != nil {
					t.Fatal(err)
				}
			case "new-node":
				return c.add(g.bucket(), nil, prepare).run("dashboard")
			default:
				return g.run(strings.Fields(arg)...)
			}
			return ""
		})
	})
}

// createFleet creates n volumes. Five have a target of their own and a load, and the others are
// attached to 20 hosts.
func createFleet(g *gatewayProcess, n int) {
	kinds := []string{"postgres", "vm", "build-cache", "mail", "archive"}
	target := func(i int) string {
		if i >= len(kinds) {
			return ""
		}
		return "iqn.2026-11.com.example:" + kinds[i]
	}
	send := func(method, path, body string) {
		if status, reply := g.callAPI(method, path, body); status != http.StatusOK {
			g.t.Fatal(reply)
		}
	}
	for i := range 20 {
		send("PUT", fmt.Sprintf("/v1/hosts/pve%02d", i), fmt.Sprintf(`{"initiator":"iqn.1993-08.org.debian:01:%012x"}`, i))
	}
	for i := range n {
		kind, ack := kinds[i%len(kinds)], ""
		if kind == "build-cache" && i < 40 {
			ack = "local"
		}
		request := fmt.Sprintf(`{"name":"%s-%03d","size_bytes":%d,"target":%q,"ack":%q,"flush":%[5]q,"labels":{"team":%q,"env":%q}}`,
			kind, i, int64(8<<30)<<(i%7), target(i), ack, []string{"data", "platform", "web", "it"}[i%4], []string{"prod", "prod", "test"}[i%3])
		send("POST", "/v1/volumes", request)
		if target(i) == "" {
			send("PUT", fmt.Sprintf("/v1/volumes/%s-%03d/attachments/pve%02d", kind, i, i%20), "{}")
		}
	}
	for i := range kinds {
		for session := range 1 + i%2 {
			lightLoad(g.t, g.options(overTCP, fmt.Sprintf("iqn.2026-11.com.example:client%d", session), target(i)), g.portal)
		}
	}
}
