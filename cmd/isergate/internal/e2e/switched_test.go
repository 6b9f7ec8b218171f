package e2e

import (
	"regexp"
	"testing"

	"github.com/isergate/isergate/internal/mockstore"
)

// After a mirror switch, doctor and a recovery use the new bucket with its stored keys.
func TestCommandsAfterMirrorSwitch(t *testing.T) {
	t.Parallel()
	mirror := mockstore.Start(t, mockstore.Options{GCS: true}).URL // this dialect checks the keys
	otherKeys := func(g *gatewayProcess) {
		g.env = []string{"AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=first", "AWS_SECRET_ACCESS_KEY=first"}
		g.configure("bucket: {url: '" + g.bucket() + "'}")
	}
	c := &nodes{t: t}
	g := c.add("", nil, otherKeys)
	g.run("volume", "create", "v", "--size", "1MiB")
	keys := g.putFile("keys", "AWS_ACCESS_KEY_ID="+mockstore.AccessKey+"\nAWS_SECRET_ACCESS_KEY="+mockstore.SecretKey)
	g.run("mirror", "add", "m", mirror, "--credentials-file", keys)
	g.run("mirror", "wait", "m")
	g.run("mirror", "switch", "m")
	node := []string{"--config", g.dir + "/isergate.yaml", "--data-dir", g.data()}
	wantProbed := func(what string) {
		t.Helper()
		if r := g.try(append([]string{"doctor"}, node...)...); !regexp.MustCompile("(?m)^bucket +ok +s3://").MatchString(r.stdout) {
			t.Errorf("doctor on %s: %+v", what, r)
		}
	}
	wantProbed("a running gateway")
	g.stop()
	wantProbed("a stopped gateway")

	g.start().run("cluster", "init")
	for range 2 {
		c.join(c.add(g.bucket(), nil, otherKeys))
	}
	c.vote(c.all...)
	for _, g := range c.all {
		g.kill()
	}
	wantProbed("a stopped member")
	wantWords(t, g.run(append([]string{"cluster", "recover", "--yes"}, node...)...), "new generation")
}
