package e2e

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/objectstore/s3test"
	"github.com/isergate/isergate/objectstore/s3test/faultproxy"
)

// A stop cancels the requests in flight. That is no failure of the store.
func TestCleanStopBlamesNoStore(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	server := s3test.New(t, s3test.Versitygw)
	if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	g, proxy := newFaultyGateway(t, server, smallCache, "stop", 1)
	g.start().run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	g.blockIO("write 0 1M")
	g.run("drain")
	proxy.Set(faultproxy.Rule{Faults: []faultproxy.Fault{faultproxy.Hang}, Hold: time.Minute})
	g.blockIO("write 1M 1M")
	var complaints strings.Builder
	verify := exec.CommandContext(t.Context(), binary, "volume", "verify", "crash", "--api", g.api())
	verify.Stderr = &complaints
	if err := verify.Start(); err != nil {
		t.Fatal(err)
	}
	await(t, "requests in flight", func() bool {
		return proxy.Injected(faultproxy.Hang) >= 2 && strings.Contains(g.run("operations"), "verify")
	})
	if code := g.stop(); code != exitOK {
		t.Errorf("exit %d", code)
	}
	if err := verify.Wait(); err == nil || !strings.Contains(complaints.String(), "the gateway is stopping") || strings.Contains(complaints.String(), "store") {
		t.Errorf("volume verify: %v: %s", err, &complaints)
	}
	proxy.Set()
	if text := fileText(t, g.dir+"/log") + g.start().run("events"); regexp.MustCompile(`WARN|ERROR| warning | error `).MatchString(text) {
		t.Error(text)
	}
}
