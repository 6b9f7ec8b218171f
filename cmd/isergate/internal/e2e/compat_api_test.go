package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
)

// Every released route answers with the same status and error code, commands print the same ad hoc
// JSON fields, and the metrics keep their types and labels.
func TestCompatAPI(t *testing.T) {
	t.Parallel()
	c := &nodes{t: t}
	g := c.add("", nil)
	var routes []string
	call := func(script string) {
		expand := strings.NewReplacer("TARGET", crashTarget, "HOST", host, "BUCKET", g.bucket(), "NODE", g.status().Node)
		for line := range strings.Lines(strings.TrimSpace(script)) {
			line = strings.TrimSpace(line)
			words := append(strings.Fields(expand.Replace(line)), "")
			status, body := g.callAPI(words[0], words[1], words[2])
			var reply struct{ Error struct{ Code string } }
			if status >= 400 {
				t.Logf("%s: %d %s", line, status, body)
				if err := json.Unmarshal([]byte(body), &reply); err != nil {
					t.Errorf("%s: %v", line, err)
				}
			}
			routes = append(routes, strings.TrimSpace(fmt.Sprintf("%s -> %d %s", line, status, reply.Error.Code)))
		}
	}
	call(`
		GET /v1/status
		POST /v1/volumes {"name":"v","size_bytes":1048576}
		POST /v1/volumes {"name":"v","size_bytes":2097152}
		POST /v1/volumes {"name":"w","size_bytes":1}
		GET /v1/volumes
		GET /v1/volumes/v
		GET /v1/volumes/missing
		PATCH /v1/volumes/v {"size_bytes":2097152}
		POST /v1/volumes/v/wait {"level":"object","timeout_seconds":60}
		DELETE /v1/volumes/v/reservations
		DELETE /v1/volumes/v {"purge":false}
		POST /v1/restore {"from":"BUCKET","volume":"v"}
		POST /v1/targets {"name":"TARGET"}
		POST /v1/targets/TARGET/luns {"volume":"v"}
		POST /v1/targets/TARGET/acls {"initiator":"HOST"}
		GET /v1/targets
		GET /v1/sessions
		GET /v1/events?volume=v
		POST /v1/drain`)

	var output []string
	for _, command := range []string{"version", "drain", "acl list", "target create " + target, "target delete " + target} {
		var reply any
		g.json(&reply, strings.Fields(command)...)
		if list, ok := reply.([]any); ok && len(list) > 0 {
			command, reply = command+" []", list[0]
		}
		fields, _ := reply.(map[string]any)
		for name := range fields {
			output = append(output, command+": "+name)
		}
	}
	baseline.Check(t, "output.txt", output)

	session := g.path(crashTarget, host)
	if status := session.write(); status != 0 {
		t.Fatalf("WRITE: status %#x", status)
	}
	metrics := metricShapes(g)
	session.Kill()
	g.awaitSessions(0)
	call(`
		DELETE /v1/targets/TARGET/acls/HOST
		DELETE /v1/targets/TARGET/luns/0
		DELETE /v1/targets/TARGET
		POST /v1/cluster/init`)
	c.until("the node has restarted as a cluster member", func() bool {
		return g.try("cluster", "token").code == exitOK && g.try("volume", "list").code == exitOK
	})
	c.owner("v")
	call(`
		GET /v1/cluster
		POST /v1/cluster/tokens {"valid_seconds":60}
		POST /v1/cluster/join {"token":"x"}
		PATCH /v1/cluster/nodes/NODE {"state":"up"}
		POST /v1/cluster/nodes/NODE/lead`)
	baseline.Check(t, "routes.txt", routes)
	baseline.Check(t, "metrics.txt", append(metrics, metricShapes(g)...))
}

// metricShapes lists the type and label names of each metric, and the event types that are counted.
func metricShapes(g *gatewayProcess) (shapes []string) {
	_, text := g.callAPI("GET", "/metrics", "")
	forecast := regexp.MustCompile(`isergate_volume_(drained|budget_full|\w+_per)_second`) // these come and go
	labelValue := regexp.MustCompile(`="[^"]*"`)
	for line := range strings.SplitSeq(text, "\n") {
		if forecast.MatchString(line) {
			continue
		}
		if typed, ok := strings.CutPrefix(line, "# TYPE isergate_"); ok {
			shapes = append(shapes, "isergate_"+typed)
		} else if end := strings.LastIndex(line, "}"); end > 0 && strings.HasPrefix(line, "isergate_") {
			series := line[:end+1]
			if !strings.HasPrefix(series, "isergate_events_total") {
				series = labelValue.ReplaceAllString(series, "")
			}
			shapes = append(shapes, series)
		}
	}
	return shapes
}
