package e2e

import (
	"strings"
	"testing"
)

func TestLostRecordsAreStoredAgain(t *testing.T) {
	t.Parallel()
	key, _ := newMasterKey(t)
	g := newGateway(t).useKeys(key).start()
	g.run("volume", "create", "v", "--size", "1MiB", "--encrypt", "--flush", "object")
	g.run("drain")
	prefix := "volumes/" + g.show("v").UUID + "/"
	restore := []string{"volume", "restore", "--from", g.bucket(), "--volume", "v"}
	for _, command := range []string{"volume verify v", "volume repair v", "drain", "volume wait v --level object", "volume delete v"} {
		g.hideObjects(prefix + "keys/")
		g.fails(exitFailed, "no readable wrapped key", "key", "status")
		g.run(strings.Fields(command)...)
		g.audited("v")
	}
	g.run(append(restore, "--new-identity")...)
	g.run("drain")
	g.collect("v") // the new epoch is open
	before := g.show("v")
	g.hideObjects(prefix + "settings/")
	g.hideObjects(prefix + "disk/")
	g.run("volume", "verify", "v")
	g.hideObjects(prefix + "keys/")
	g.stop()
	g.lose(".")
	g.start().run(restore...)
	if v := g.show("v"); v.NAA != before.NAA || v.Policy != before.Policy {
		t.Errorf("restored with NAA %s and %+v, want %s and %+v", v.NAA, v.Policy, before.NAA, before.Policy)
	}

	// After a crash nothing can store the key again, and no check may pass.
	g.kill()
	g.hideObjects(prefix + "keys/")
	g.start().awaitState("v", "locked")
	for _, verb := range []string{"verify", "repair"} {
		wantWords(t, g.try("volume", verb, "v").stderr, "copy it back from a backup")
	}
}

func TestRepairedObjectsDoNotBlockCopies(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io", "qemu-img")
	key, _ := newMasterKey(t)
	g := newGateway(t, "--open").useKeys(key).start()
	g.run("volume", "create", "v", "--size", "1MiB", "--target", target, "--encrypt")
	g.run("drain")
	before, between, after := "file://"+g.dir+"/before", "file://"+g.dir+"/between", "file://"+g.dir+"/after"
	g.run("bucket", "copy", g.bucket(), before)
	raw := g.overwrite(1)
	g.equal(raw, "", "writing")
	g.run("bucket", "copy", g.bucket(), between)
	for file := range strings.FieldsSeq(must(t, "find", g.dir+"/bucket", "-type", "f", "(", "-size", "+100k", "-o", "-path", "*/settings/*", ")")) {
		g.putFile(strings.TrimPrefix(file, g.dir), "XXXX"+fileText(t, file)[4:])
	}
	wantWords(t, g.try("volume", "verify", "v").stderr, "bucket damaged")
	wantWords(t, g.run("volume", "repair", "v"), "Rewrote 1 MiB")
	if v := g.audited("v"); v.CorruptGarbage == 0 {
		t.Errorf("the corrupt object is not reported: %+v", v)
	}
	g.run("bucket", "copy", g.bucket(), between, "--verify")
	g.run("bucket", "copy", g.bucket(), after)
	g.run("bucket", "repoint", "--from", g.bucket(), "--to", before)
	if out := g.run("key", "status"); strings.Contains(out, "only in the bucket") {
		t.Errorf("the volume is listed twice:\n%s", out)
	}
	for _, g.home = range []string{before, between, after} {
		g.kill()
		g.lose(".")
		g.start().restoreAndMap()
		g.equal(raw, "", "a restore from "+g.bucket())
	}
}
