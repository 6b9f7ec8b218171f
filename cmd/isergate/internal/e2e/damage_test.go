package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// blockIO runs qemu-io commands on LUN 0; each must succeed.
func (g *gatewayProcess) blockIO(commands ...string) {
	g.t.Helper()
	args := []string{"-f", "raw", g.url(crashTarget, 0)}
	for _, c := range commands {
		args = append(args, "-c", c)
	}
	must(g.t, "qemu-io", args...)
}

// corruptFirstWrite uploads two writes, flips a bit in the first one's object, and returns its key.
func (g *gatewayProcess) corruptFirstWrite() string {
	t := g.t
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, write := range []string{"write -P 1 0 64k", "write -P 2 1M 4k"} {
		g.blockIO(write)
		g.run("volume", "wait", "crash", "--level", "object")
	}
	bucket, err := objectstore.Open(t.Context(), g.bucket(), objectstore.Options{})
	check(err)
	defer bucket.Close()
	infos, err := bucket.List(t.Context(), "", volumelog.LogKey(uuid.MustParse(g.show("crash").UUID), volumelog.Position{}), 100)
	check(err)
	key := slices.MaxFunc(infos, func(a, b objectstore.Info) int { return int(a.Size - b.Size) }).Key
	body, err := bucket.Get(t.Context(), key, 1<<20)
	check(err)
	body[len(body)-20] ^= 1
	check(bucket.Delete(t.Context(), key))
	check(bucket.PutIfAbsent(t.Context(), key, body))
	return key
}

func TestBucketDamageIsReportedUntilAccepted(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	key := g.corruptFirstWrite()
	g.fails(exitFailed, key, "bucket", "inspect", "--verify", g.bucket())
	g.kill()
	g.start()

	contains := func(text, want string) {
		t.Helper()
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in:\n%.2000s", want, text)
		}
	}
	contains(g.run("status"), "NOT MET by volume crash")
	contains(g.run("status"), "Bucket damaged")
	contains(g.run("volume", "show", "crash"), key)
	contains(g.metric(`isergate_volume_bucket_damaged{volume="crash"}`), "1")
	contains(g.metric(`isergate_volume_contract_met{volume="crash"}`), "0")
	g.fails(exitFailed, key, "volume", "wait", "crash", "--level", "object")
	g.fails(exitFailed, key, "drain")
	g.fails(exitFailed, "accept-loss crash", "volume", "verify", "crash")

	contains(g.run("volume", "accept-loss", "crash"), "0-65535")
	contains(g.run("events"), "bucket_loss_accepted")
	contains(g.metric(`isergate_volume_bucket_damaged{volume="crash"}`), "0")
	g.run("volume", "verify", "crash")
	g.run("drain")
	g.blockIO("read -P 2 1M 4k")
}

func TestBucketDamageSurvivesFailover(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	c := newCluster(t, 3, longLease)
	c.vote(c.all...)
	owner := c.owner("crash")
	other := c.all[(slices.Index(c.all, owner)+1)%3]
	key := owner.corruptFirstWrite()
	other.fails(exitFailed, "bucket damaged", "volume", "verify", "crash")
	owner.stop()
	c.until("the next owner reports the damage", func() bool { return strings.Contains(other.show("crash").BucketDamage, key) })
	other.fails(exitFailed, key, "volume", "wait", "crash", "--level", "object")
	other.run("volume", "accept-loss", "crash")
	other.run("volume", "wait", "crash", "--level", "object")
}

// A start with an old, missing or foreign catalogue loses nothing that the journal holds.
func TestWrongCatalogueKeepsDirtyData(t *testing.T) {
	t.Parallel()
	need(t, "qemu-io")
	catalogue := func(g *gatewayProcess) []byte {
		b, err := os.ReadFile(filepath.Join(g.data(), "catalog"))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	settings := strings.NewReplacer("200ms", "10m", "256MiB", "128MiB").Replace(roomyCache)
	other := newGatewayOn(t, "", settings).start()
	other.run("volume", "create", "other", "--size", "16MiB")
	other.stop()

	g := newGatewayOn(t, "", settings, "--open").start()
	beforeCreate := catalogue(g)
	g.run("volume", "create", "crash", "--size", "16MiB", "--target", crashTarget)
	beforeResize := catalogue(g)
	g.run("volume", "resize", "crash", "32MiB")
	g.blockIO("write -P 7 20M 4k")
	current := catalogue(g)
	restartWith := func(content []byte) {
		g.stop()
		path := filepath.Join(g.data(), "catalog")
		err := os.RemoveAll(path + ".previous")
		if err == nil && content == nil {
			err = os.Remove(path)
		} else if err == nil {
			err = os.WriteFile(path, content, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		g.start()
	}
	for i, content := range [][]byte{beforeCreate, nil, catalogue(other)} {
		restartWith(content)
		var events []api.Event
		g.json(&events, "events")
		if events = slices.DeleteFunc(events, func(e api.Event) bool { return e.Type != "unknown_volume_in_journal" }); len(events) != i+1 {
			t.Errorf("catalogue %d: events about the unlisted volume: %v", i, events)
		}
		if r := g.try("drain"); r.code != exitFailed || !strings.Contains(r.stderr, "in the journal only") {
			t.Errorf("catalogue %d: drain exits with %d: %s", i, r.code, r.stderr)
		}
	}
	for _, content := range [][]byte{beforeResize, current} {
		restartWith(content)
		g.blockIO("read -P 7 20M 4k", "write 0 4k", "flush")
	}
	g.run("drain")
}

// The owner starts once without its journal, and then with it again.
func TestReturningJournalInCluster(t *testing.T) {
	t.Parallel()
	testtier.Long.Only(t)
	need(t, "qemu-io")
	c := newCluster(t, 3)
	c.vote(c.all...)
	g := c.owner("crash")
	rename := func(from, to string) {
		if err := os.Rename(filepath.Join(g.data(), from), filepath.Join(g.data(), to)); err != nil {
			t.Fatal(err)
		}
	}
	g.blockIO("write -P 2 0 8k")
	g.stop()
	rename("journal", "original")
	g.start()
	c.owner("crash").blockIO("write -P 3 0 4k")
	c.inSync("crash", 3)
	g.stop()
	rename("journal", "substitute")
	rename("original", "journal")
	g.start()
	c.owner("crash").blockIO("write 1M 4k")
	c.inSync("crash", 3)
	var status api.Status
	g.json(&status, "status")
	c.until("the node owns the volume again", func() bool {
		return g.try("volume", "move", "crash", status.Node).code == exitOK && c.owner("crash") == g
	})
	g.blockIO("read -P 3 0 4k", "read -P 2 4k 4k", "flush")
}
