package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// configure adds to the gateway's configuration file.
func (g *gatewayProcess) configure(text string) *gatewayProcess {
	g.putFile("isergate.yaml", fileText(g.t, g.dir+"/isergate.yaml")+text+"\n")
	return g
}

// newMasterKey returns a line of a key file, and the key's ID.
func newMasterKey(t *testing.T) (line, id string) {
	line = must(t, binary, "key", "generate")
	words := strings.Fields(line)
	return line, words[len(words)-1]
}

func (g *gatewayProcess) useKeys(lines string) *gatewayProcess {
	return g.configure("encryption: {key_file: " + g.putFile("keys", lines) + "}")
}

func (g *gatewayProcess) awaitState(volume, state string) {
	g.t.Helper()
	g.until("the volume is "+state, func() error {
		if v := g.show(volume); v.State != state {
			return fmt.Errorf("%s: %s", v.State, v.Reason)
		}
		return nil
	})
}

// restoreCrash restores and maps the volume that blockIO and the oracle use.
func (g *gatewayProcess) restoreCrash() {
	g.t.Helper()
	g.run("volume", "restore", "--from", g.bucket(), "--volume", "crash")
	g.run("target", "create", crashTarget)
	g.run("lun", "map", crashTarget, "crash")
}

func TestEncryptionSurvivesKeyMistakes(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	first, firstID := newMasterKey(t)
	second, secondID := newMasterKey(t)
	g := newGateway(t, "--open").start()
	create := []string{"volume", "create", "crash", "--size", "16MiB", "--target", crashTarget, "--encrypt", "--compression", "off"}
	g.fails(exitFailed, "has no master key", create...)
	wantWords(t, g.useKeys("a passphrase").reload(), "config_reload_failed", "line 1 is not a 32-byte key")
	g.putFile("keys", first)
	g.reload()
	g.run(create...)
	g.blockIO("write -P 0x5a 0 256k")
	g.run("volume", "create", "deleted", "--size", "1MiB", "--encrypt")
	g.run("volume", "delete", "deleted")
	g.run("drain")
	found := func(text string, where ...string) bool {
		return execute(t, nil, "grep", append([]string{"-rqF", "-D", "skip", text}, where...)...).code == 0
	}
	if marker := strings.Repeat("Z", 32); found(marker, g.dir+"/bucket") || !found(marker, g.data()+"/journal") {
		t.Error("the plaintext must be in the journal, and not in the bucket")
	}
	if found(first[:64], g.dir+"/bucket", g.dir+"/log", g.data()+"/catalog", g.data()+"/audit.log") {
		t.Error("the master key was stored")
	}

	// Another site has the wrong key, and fences nobody.
	other := newGatewayOn(t, g.bucket(), smallCache, "--open").useKeys(second).start()
	other.fails(exitFailed, "master key "+firstID+" is missing", "volume", "restore", "--from", g.bucket(), "--volume", "crash", "--allow-loss")
	wantWords(t, fmt.Sprint(other.try("bucket", "inspect", g.bucket(), "--key-file", other.dir+"/keys")), "wrong key", "needs master key "+firstID)
	wantWords(t, other.try("bucket", "inspect", g.bucket(), "--verify").stderr, "only checksums")
	g.run("bucket", "inspect", g.bucket(), "--verify", "--key-file", g.dir+"/keys")

	// The key is replaced instead of added, and the gateway crashes with dirty data.
	g.putFile("keys", second)
	g.reload()
	g.fails(exitFailed, "key of volume crash is missing", "status", "--check")
	g.blockIO("write -P 2 1M 4k")
	g.kill()
	g.start().awaitState("crash", "locked")
	wantWords(t, g.show("crash").Reason, firstID)
	wantWords(t, g.try("key", "status").stderr, "lacks master key "+firstID)
	g.fails(exitFailed, "keep the old key", "key", "rotate")

	g.putFile("keys", second+first)
	wantWords(t, g.try("key", "rotate").stderr, "keep master key "+firstID) // for the deleted volume
	g.awaitState("crash", "available")
	g.run("drain")
	g.kill()
	other.restoreCrash()
	other.blockIO("read -P 0x5a 0 256k", "read -P 2 1M 4k")
	if got := other.show("crash").Encoding; got != (api.VolumeEncoding{Encrypted: true, MasterKey: secondID}) {
		t.Errorf("restored as %+v", got)
	}

	g.putFile("keys", "")
	if r := execute(t, nil, binary, g.args...); r.code == exitOK || !strings.Contains(r.stderr, "no key found") {
		t.Errorf("a start with an empty key file: %+v", r)
	}
}

func TestKeyCommandIsRetried(t *testing.T) {
	t.Parallel()
	key, _ := newMasterKey(t)
	g := newGateway(t)
	g.configure("encryption: {key_command: cat " + g.putFile("keys", key) + "}").start()
	g.run("volume", "create", "secret", "--size", "1MiB", "--encrypt")
	g.run("volume", "create", "plain", "--size", "1MiB")
	g.run("drain")
	g.kill()
	must(t, "rm", g.dir+"/keys")
	g.start().awaitState("secret", "locked")
	g.awaitState("plain", "available")
	wantWords(t, g.run("events"), "master_key_unavailable")
	g.putFile("keys", key)
	g.awaitState("secret", "available")
}

func TestKeysInACluster(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("restarts several nodes")
	}
	_, rng := crashRounds(t, 1)
	first, _ := newMasterKey(t)
	second, secondID := newMasterKey(t)
	c := startNodes(t, "file://"+t.TempDir(), 3, nil, longLease, func(g *gatewayProcess) { g.useKeys(first) })
	c.depth = 2
	c.vote(c.all...)
	g, h := c.all[0], newHistory(t, rng)
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget, "--encrypt")
	c.inSync("crash", 3)
	g.putFile("keys", second+first)
	g.fails(exitFailed, "put the new key first on every node", "key", "rotate")
	g.fails(exitFailed, secondID+" is missing", "volume", "create", "v", "--size", "1MiB", "--encrypt")
	for _, g := range c.all {
		g.putFile("keys", second+first)
	}
	c.through(h, rng, func() { c.all[1].run("key", "rotate") })
	g.run("volume", "wait", "crash", "--level", "object")

	// Both other nodes come back with an outdated key file, and one of them becomes the owner.
	owner, refusal := c.owner("crash"), []string{"no key was rotated", "is down", "isergate cluster remove"}
	for _, g := range c.all {
		if g != owner {
			g.stop()
			wantWords(t, owner.try("key", "rotate").stderr, refusal...)
			refusal = refusal[:1] // from now on the outdated keys may be noticed first
			g.putFile("keys", first)
			g.start()
			c.until("the replica reports its missing key", func() bool { return len(g.status().KeyMissing) == 1 })
			c.inSync("crash", 3)
		}
	}
	owner.stop()
	c.living().awaitState("crash", "locked")
	owner.putFile("keys", second)
	owner.lose("readcache")
	owner.start()
	if c.owner("crash") != owner {
		t.Error("a node without the key serves the volume")
	}
	judge(t, c.opener(), h, oracle.KeepAcked)
}

func TestRotatedKeyIsNotMissedAfterFailover(t *testing.T) {
	t.Parallel()
	first, _ := newMasterKey(t)
	second, secondID := newMasterKey(t)
	bucket := filepath.Join(t.TempDir(), "bucket")
	c := startNodes(t, "file://"+bucket, 3, nil, longLease, func(g *gatewayProcess) { g.useKeys(first) })
	c.vote(c.all...)
	c.all[0].run("volume", "import", c.all[0].putFile("image", "data"), "v", "--encrypt", "--format", "raw")
	c.inSync("v", 3)
	rotate := func(keys string) (warnings string) {
		for _, g := range c.all {
			g.putFile("keys", keys)
		}
		r := c.all[0].try("key", "rotate")
		if r.code != exitOK {
			t.Fatalf("%+v", r)
		}
		return r.stderr
	}
	wantWords(t, rotate(first+second), "no volume changed its master key")
	if warnings := rotate(second + first); warnings != "" {
		t.Error(warnings)
	}
	rotate(second)

	old := c.owner("v")
	must(t, "mv", bucket, bucket+".away")
	old.stop()
	owner := c.owner("v")
	if e := owner.show("v").Encoding; e.KeyMissing || e.MasterKey != "" {
		t.Errorf("during the outage: %+v", e)
	}
	must(t, "mv", bucket+".away", bucket)
	c.until("the owner has read the wrapped key", func() bool { return owner.show("v").Encoding.MasterKey == secondID })
}
