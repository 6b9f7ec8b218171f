package e2e

import (
	"errors"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// corruptMirror damages a payload in a mirror. Without the scrub, only a recovery check reads that.
func corruptMirror(s scene) (*gatewayProcess, func()) {
	g, url := s.gateway(newGateway(s.T, "--open").configure("scrub: {disabled: true}")), "file://"+s.TempDir()
	g.run("volume", "create", "db", "--size", "1MiB", "--target", target)
	g.onLUN(0, "write -P 1 0 4k")
	g.run("mirror", "add", "second", url)
	g.run("mirror", "wait", "second")
	wantWords(s.T, g.run("recovery", "check"), "db", "mirror second", "proved")

	ctx := s.Context()
	b, err := objectstore.Open(ctx, url, objectstore.Options{})
	if err != nil {
		s.Fatal(err)
	}
	defer b.Close()
	log, err := b.List(ctx, "volumes/"+g.show("db").UUID+"/log/", "", 100)
	i := slices.IndexFunc(log, func(o objectstore.Info) bool { return o.Size > volumelog.HeaderBlock })
	if i < 0 {
		s.Fatalf("no data in %v: %v", log, err)
	}
	body, err := b.Get(ctx, log[i].Key, log[i].Size)
	if err == nil {
		body[len(body)-1]++
		err = errors.Join(b.Delete(ctx, log[i].Key), b.PutIfAbsent(ctx, log[i].Key, body))
	}
	if err != nil {
		s.Fatal(err)
	}

	g.fails(exitFailed, "did not pass for volume db", "recovery", "check")
	wantWords(s.T, g.run("recovery", "status"), "failed", "corrupt")
	wantWords(s.T, g.run("volume", "show", "db"), "Restore tested", "failed")
	return g, func() {
		g.run("mirror", "wait", "second", "--verify")
		g.run("recovery", "check", "db")
	}
}
