package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/gateway/api"
)

// Every released route answers with the same status and error code, commands print the same ad hoc
// JSON fields, and the metrics keep their types and labels.
func TestCompatAPI(t *testing.T) {
	t.Parallel()
	c := &nodes{t: t}
	key, _ := newMasterKey(t)
	g := c.add("", nil, func(g *gatewayProcess) { g.useKeys(key) })
	var routes []string
	call := func(script string) {
		expand := strings.NewReplacer("TARGET", crashTarget, "HOST", host, "BUCKET", g.bucket(), "MIRROR", g.bucket()+"-mirror", "NODE", g.status().Node)
		for line := range strings.Lines(strings.TrimSpace(script)) {
			if line = strings.TrimSpace(line); line == "" {
				continue
			}
			request := strings.Replace(expand.Replace(line), "NOW", time.Now().UTC().Format(time.RFC3339Nano), 1)
			words := append(strings.Fields(request), "")
			status, body := g.callAPI(words[0], words[1], words[2])
			var reply struct{ Error struct{ Code, Reason string } }
			if status >= 400 {
				t.Logf("%s: %d %s", line, status, body)
				if err := json.Unmarshal([]byte(body), &reply); err != nil {
					t.Errorf("%s: %v", line, err)
				}
			}
			routes = append(routes, strings.TrimSpace(fmt.Sprintf("%s -> %d %s", line, status, reply.Error.Code)))
			if e := reply.Error; e.Reason != e.Code {
				routes = append(routes, fmt.Sprintf("%s -> %d %s %s", line, status, e.Code, e.Reason))
			}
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
	call(secondReleaseCalls)
	call(thirdReleaseCalls)
	call(fourthReleaseCalls)
	call(fifthReleaseCalls)
	call(sixthReleaseCalls)
	call(seventhReleaseCalls)
	baseline.Check(t, "openapi.txt", openAPIShapes(g))

	var output []string
	for _, command := range []string{
		"version", "drain", "acl list", "target create " + target, "target delete " + target, "key generate",
		"audit", "cluster events", "cluster status", "snapshot list", "snapshot create w cli", "snapshot diff w one cli",
		"status", "lun list", "support-bundle " + g.dir + "/bundle",
	} {
		var reply any
		g.json(&reply, strings.Fields(command)...)
		command = strings.ReplaceAll(command, g.dir, "DIR")
		if list, ok := reply.([]any); ok && len(list) > 0 {
			command, reply = command+" []", list[0]
		}
		fields, _ := reply.(map[string]any)
		delete(fields, "frees_bytes") // present only once it is measured
		delete(fields, "schedule")    // depends on which schedule has run by now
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
	call("DELETE /v1/targets/TARGET") // in use
	session.Kill()
	g.awaitSessions(0)
	call(`
		DELETE /v1/targets/TARGET/acls/HOST
		DELETE /v1/targets/TARGET/luns/0
		DELETE /v1/targets/TARGET
		DELETE /v1/mirrors/m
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
		POST /v1/cluster/nodes/NODE/lead
		PATCH /v1/cluster/nodes/missing {"state":"up"}
		PUT /v1/volumes/v/owner {"node":"NODE"}
		PUT /v1/volumes/v/owner {"node":"missing"}
		DELETE /v1/volumes/v/owner
		PUT /v1/cluster/nodes/NODE/maintenance {"duration_seconds":3600}
		DELETE /v1/cluster/nodes/NODE/maintenance
		GET /v1/refresh
		POST /v1/cluster/authority/rotate`)
	c.until("the node has renewed its lease", func() bool { return g.metric("isergate_cluster_lease_least_margin_seconds") != "" })
	metrics = append(metrics, metricShapes(g)...)

	g = newGateway(t).start()
	call(`
		POST /v1/volumes {"name":"site","size_bytes":1048576}
		POST /v1/standby/promote {"force":false}
		POST /v1/standby/publish {}
		POST /v1/standby/handover {"timeout_seconds":60}
		POST /v1/standby/follow {"url":"BUCKET"}`)
	g.run("standby", "status", "--wait=60s")
	metrics = append(metrics, metricShapes(g)...)
	call(`
		POST /v1/standby/promote {}
		DELETE /v1/standby
		POST /v1/mirrors {"name":"next","url":"MIRROR"}
		POST /v1/mirrors/next/wait {}
		POST /v1/mirrors/next/switch {}`)
	if slices.ContainsFunc(baseline.Releases(), baseline.Release.Recording) {
		wantEveryRoute(t, routes)
	}
	baseline.Check(t, "routes.txt", routes)
	baseline.Check(t, "metrics.txt", append(metrics, metricShapes(g)...))
}

// secondReleaseCalls covers the routes that the second release added, including those between nodes.
// HEAD stands for a GET whose reply has no end.
const secondReleaseCalls = `
	GET /healthz
	GET /readyz
	POST /dashboard/link
	GET /v1/missing
	GET /v1/openapi.json
	GET /v1/whoami
	GET /v1/capacity
	GET /v1/overview
	HEAD /v1/overview/stream
	GET /v1/report
	GET /v1/operations
	GET /v1/cluster/sessions
	GET /v1/cluster/events?volume=v
	GET /v1/upgrade
	POST /v1/upgrade/finalize

	POST /v1/volumes?idempotent=true {"name":"v","size_bytes":2097152}
	POST /v1/volumes {"name":"e","size_bytes":1048576,"encrypt":true,"compress":false,"labels":{"a":"b"}}
	PUT /v1/volumes/i/image?format=raw&size_bytes=1048576 data
	POST /v1/volumes/i/rename {"name":"w"}
	PATCH /v1/volumes/w {"cache":"pinned","compress":false,"max_iops":1000,"burst_seconds":2}
	PATCH /v1/volumes/w/labels {"set":{"a":"b"},"remove":["c"]}
	GET /v1/volumes/w/history
	POST /v1/volumes/w/check-pin {"size_bytes":1048576}
	POST /v1/volumes/e/prefetch
	DELETE /v1/volumes/e/prefetch
	POST /v1/volumes/w/gc {"wait":true,"grace_seconds":0}
	POST /v1/volumes/w/verify
	POST /v1/volumes/w/repair
	POST /v1/volumes/w/accept-loss
	GET /v1/volumes/w/image?format=sparse
	GET /v1/volumes/w/image?unknown=1
	GET /v1/volumes/w/chunk?offset=0
	PUT /v1/volumes/w/chunk short
	DELETE /v1/volumes/missing?idempotent=true

	POST /v1/volumes/w/snapshots {"name":"one"}
	POST /v1/volumes/w/snapshots {"name":"one"}
	POST /v1/group-snapshots {"volumes":["w","e"],"name":"two"}
	POST /v1/volumes/w/snapshot-step {"action":"release"}
	POST /v1/volumes/w/snapshots/two/wait
	GET /v1/volumes/w/snapshots
	GET /v1/volumes/w/snapshots/one
	GET /v1/volumes/w/snapshots/missing
	GET /v1/volumes/w/snapshots/two/diff?from=one&offset=0
	GET /v1/volumes/w@one/image
	POST /v1/volumes/w/clone {"snapshot":"one","name":"c"}
	POST /v1/volumes/c/flatten
	POST /v1/volumes/e/rollback {"snapshot":"two"}
	POST /v1/schedules {"name":"s","volumes":["w"],"every_seconds":604800,"offset_seconds":60,"keep":1}
	POST /v1/schedules {"name":"t","volumes":["w","c"],"every_seconds":604800,"keep":1}
	GET /v1/schedules
	DELETE /v1/schedules/t
	DELETE /v1/schedules/missing

	POST /v1/targets/TARGET/luns {"volume":"w@two","lun":1}
	POST /v1/targets/TARGET/luns {"volume":"c","lun":1}
	POST /v1/targets/TARGET/luns {"volume":"v"}
	POST /v1/targets/TARGET/luns {"volume":"c","lun":2,"read_only":true}
	DELETE /v1/volumes/c
	DELETE /v1/volumes/w/snapshots/two
	DELETE /v1/targets/TARGET/luns/1
	DELETE /v1/targets/TARGET/luns/2?volume=c
	DELETE /v1/targets/TARGET/luns/9
	DELETE /v1/volumes/w/snapshots/two
	DELETE /v1/targets/TARGET-missing
	GET /v1/targets/TARGET/initiators
	GET /v1/targets/TARGET/connect?for=multipath&initiator=HOST
	POST /v1/targets/TARGET/acls {"initiator":"HOST-2","chap_user":"u","chap_secret":"Zmlyc3Qtc2VjcmV0LTEy"}
	POST /v1/targets/TARGET/acls/HOST-2/rotation {"chap_secret":"c2Vjb25kLXNlY3JldC0x"}
	DELETE /v1/targets/TARGET/acls/HOST-2/rotation
	DELETE /v1/targets/TARGET/acls/HOST-2
	DELETE /v1/targets/TARGET/acls/HOST-3

	GET /v1/restore?from=BUCKET
	POST /v1/buckets/repoint {"from":"BUCKET","to":"BUCKET"}
	POST /v1/volumes/w/repoint {"from":"BUCKET","to":"BUCKET","step":"unknown"}
	POST /v1/config/export {}
	POST /v1/config/import {"export":{"isergate_export":1},"dry_run":true}
	GET /v1/keys
	GET /v1/keys/node
	POST /v1/keys/node
	POST /v1/volumes/e/rewrap
	POST /v1/keys/rotate
	POST /v1/tokens {"name":"t","role":"viewer"}
	GET /v1/tokens
	DELETE /v1/tokens/t
	DELETE /v1/tokens/missing
	GET /v1/audit
	GET /v1/cluster/audit`

// thirdReleaseCalls covers the routes that the third release added, except for those that change a
// site's role or bucket.
const thirdReleaseCalls = `
	GET /v1/cost
	GET /v1/cost/traffic
	GET /v1/node/config
	GET /v1/support-bundle
	GET /v1/refused-logins
	GET /v1/snapshots
	GET /v1/targets/TARGET
	GET /v1/problems
	POST /v1/problems/missing/acknowledge {}
	POST /v1/problems/missing/dismiss
	DELETE /v1/problems/missing/dismiss
	POST /v1/webhook/test
	POST /v1/tokens {"name":"scoped","role":"operator","scope":{"prefix":"k-","quota_bytes":1048576},"valid_seconds":3600}

	POST /v1/volumes {"name":"h","size_bytes":1048576,"recovery_point_seconds":60}
	PATCH /v1/volumes/h {"history_seconds":3600}
	POST /v1/volumes/h/wait {"level":"object"}
	GET /v1/volumes/h/timeline
	POST /v1/volumes/h/clone {"name":"past","at":"2001-01-01T00:00:00Z"}
	POST /v1/volumes/h/clone {"name":"live"}
	POST /v1/volumes/h/snapshots {"name":"kept","retain":true}
	PATCH /v1/volumes/h/snapshots/kept {"set":{"a":"b"},"retain":false}
	POST /v1/volumes/h/upload

	PUT /v1/volumes/h/attachments/HOST {"exclusive":true}
	PUT /v1/volumes/h/attachments/HOST-2 {}
	GET /v1/attachments
	DELETE /v1/volumes/h/attachments/HOST
	POST /v1/volumes/h/detach-all
	POST /v1/volumes/h/fence
	PUT /v1/volumes/h/protection
	DELETE /v1/volumes/h {"purge":true}
	DELETE /v1/volumes/h/protection
	DELETE /v1/volumes/h {"purge_after_seconds":3600}
	POST /v1/volumes/h/undelete {}
	POST /v1/volumes/missing/undelete {}

	POST /v1/mirrors {"name":"m","url":"BUCKET"}
	POST /v1/mirrors {"name":"m","url":"MIRROR"}
	PATCH /v1/mirrors/m {"delete_after_seconds":3600}
	POST /v1/mirrors/m/wait {"verify":true,"timeout_seconds":60}
	POST /v1/mirrors/m/wait-here {"volumes":["h"]}
	GET /v1/mirrors
	DELETE /v1/mirrors/missing
	GET /v1/standby
	GET /v1/standby/node
	POST /v1/standby/step {"step":"unknown"}`

// fourthReleaseCalls covers the routes that 0.4.0 added, except for those that need a cluster.
const fourthReleaseCalls = `
	PUT /v1/silences/all {"duration_seconds":3600,"reason":"test"}
	PUT /v1/silences/all {"duration_seconds":-1}
	GET /v1/silences
	DELETE /v1/silences/all
	POST /v1/node/bucket-probe
	GET /v1/charts
	GET /v1/charts?volume=v&seconds=3600&end=1000000000
	GET /v1/charts?volume=missing
	GET /v1/charts?seconds=-1
	GET /v1/charts/files
	GET /v1/charts/files/missing?offset=0
	POST /v1/volumes/h/check-recovery
	POST /v1/volumes/missing/check-recovery
	GET /v1/recovery`

// fifthReleaseCalls covers the routes that 0.5.0 added. TestCompatStoredLevel6 runs whole passes.
const fifthReleaseCalls = `
	GET /v1/cost/prices
	GET /v1/cost/meter
	POST /v1/volumes/h/revert {"snapshot":"kept"}
	POST /v1/volumes/h/revert {"snapshot":"missing"}
	POST /v1/volumes/h/snapshots {"name":"later"}
	GET /v1/volumes/h@later/image?format=incremental&since=kept
	GET /v1/volumes/h@later/image?format=incremental&since=missing

	PUT /v1/hosts/named {"initiator":"HOST"}
	PUT /v1/hosts/second {"initiator":"HOST"}
	PUT /v1/volumes/h/attachments/named {}
	GET /v1/hosts
	POST /v1/hosts/named/connect {}
	POST /v1/hosts/missing/connect {}
	DELETE /v1/volumes/h/attachments/named
	DELETE /v1/hosts/named

	POST /v1/volumes/p/import {"source":"disk","source_bytes":1048576}
	POST /v1/volumes/p/import {"source":"another"}
	POST /v1/volumes/p/import/start {"source":"disk","source_bytes":1048576}
	GET /v1/volumes/p/import/digests?pass=unknown&offset=0
	PUT /v1/volumes/p/import/delta?pass=unknown&records=1 short
	GET /v1/volumes/p/image
	DELETE /v1/volumes/p/import
	DELETE /v1/volumes/p {"purge":true}`

// sixthReleaseCalls covers the routes that 0.6.0 added.
const sixthReleaseCalls = `
	GET /v1/jobs
	GET /v1/node/jobs
	GET /v1/unpurged-volumes
	GET /v1/settings
	GET /v1/node/settings
	POST /v1/node/settings/check {"set":{"cost.egress_per_gib":"0.01"}}
	PATCH /v1/settings {"set":{"cost.egress_per_gib":"0.01"}}
	PATCH /v1/settings {"set":{"deletion_delay":"6m"}}
	PATCH /v1/settings {"set":{"missing":"1"}}
	PATCH /v1/settings {"unset":["cost.egress_per_gib"]}`

// seventhReleaseCalls covers the routes that 0.7.0 added.
const seventhReleaseCalls = `
	GET /v1/hardware
	GET /v1/hardware?omit=adapters
	GET /v1/node/hardware
	HEAD /v1/volumes/h/past?at=NOW
	GET /v1/volumes/h/past?at=2001-01-01T00:00:00Z
	GET /v1/volumes/h/past?at=never
	GET /v1/volumes/missing/past?at=2001-01-01T00:00:00Z

	PUT /v1/hosts/named {"initiator":"HOST"}
	PATCH /v1/hosts/named {"transport":"tcp"}
	PATCH /v1/hosts/named {"transport":"unknown"}
	PATCH /v1/hosts/named {"transport":"none"}
	PATCH /v1/hosts/missing {"transport":"tcp"}
	DELETE /v1/hosts/named`

// wantEveryRoute keeps a release from being recorded with calls that miss one of its routes.
func wantEveryRoute(t *testing.T, calls []string) {
	mux, missed := http.NewServeMux(), map[string]bool{}
	for _, r := range api.Routes() {
		mux.Handle(r.Method+" "+r.Path, http.NotFoundHandler())
		missed[r.Method+" "+r.Path] = true
	}
	for _, line := range calls {
		words := strings.Fields(line)
		_, pattern := mux.Handler(httptest.NewRequest(words[0], words[1], nil))
		delete(missed, pattern)
	}
	if len(missed) > 0 {
		t.Errorf("routes without a call: %v", missed)
	}
}

// openAPIShapes lists what a generated client depends on: parameters, content types, the names of
// schemas, and the fields that a request must have.
func openAPIShapes(g *gatewayProcess) (shapes []string) {
	type schema struct {
		Ref      string `json:"$ref"`
		Items    *schema
		Required []string
	}
	type body struct {
		Content map[string]struct{ Schema schema }
	}
	var doc struct {
		Paths map[string]map[string]struct {
			OperationID string
			Parameters  []struct {
				Name, In string
				Required bool
			}
			RequestBody body
			Responses   map[string]body
		}
		Components struct{ Schemas map[string]schema }
	}
	if _, text := g.callAPI("GET", "/v1/openapi.json", ""); json.Unmarshal([]byte(text), &doc) != nil {
		g.t.Fatalf("invalid OpenAPI document: %.200s", text)
	}
	name := func(s schema) string {
		if s.Items != nil {
			s.Ref = s.Items.Ref + "[]"
		}
		return strings.TrimPrefix(s.Ref, "#/components/schemas/")
	}
	for _, methods := range doc.Paths {
		for _, op := range methods {
			add := func(format string, args ...any) {
				shapes = append(shapes, strings.TrimSpace(op.OperationID+" "+fmt.Sprintf(format, args...)))
			}
			for _, p := range op.Parameters {
				add("parameter %s in %s required=%t", p.Name, p.In, p.Required)
			}
			for kind, c := range op.RequestBody.Content {
				add("takes %s %s required=%v", kind, name(c.Schema), beforeRelaxation(name(c.Schema), doc.Components.Schemas[name(c.Schema)].Required))
			}
			for kind, c := range op.Responses["200"].Content {
				add("returns %s %s", kind, name(c.Schema))
			}
		}
	}
	return shapes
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
