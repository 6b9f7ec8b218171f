package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// Two clusters swap roles twice. The hosts go on writing until each handover takes their target away.
func TestSwitchOverUnderWrites(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	need(t, "qemu-io")
	trips, rng := crashRounds(t, 1)
	bucket, mirror, key := "file://"+t.TempDir(), "file://"+t.TempDir(), must(t, binary, "key", "generate")
	withKey := func(g *gatewayProcess) { g.configure("encryption: {key_file: " + g.putFile("master.key", key) + "}") }
	active, standby := startNodes(t, bucket, 3, nil, withKey), startNodes(t, bucket, 3, nil, withKey)

	g := active.all[0]
	g.run("volume", "create", "crash", "--size", "16MiB", "--encrypt", "--target", crashTarget)
	g.run("volume", "set", "crash", "--protect")
	g.run("mirror", "add", "offsite", mirror)

	// Only its retained snapshot keeps this volume from being purged.
	g.run("volume", "create", "held", "--size", "1MiB", "--encrypt", "--target", target)
	held := g.show("held").UUID
	images := map[string]string{held + "@kept": g.noise(1, 1<<20)} // files, by snapshot
	must(t, "qemu-io", "-f", "raw", "-c", "write -s "+images[held+"@kept"]+" 0 1M", g.url(target, 0))
	g.run("snapshot", "create", "held", "kept", "--retain")
	g.run("lun", "unmap", target, "0")
	g.run("volume", "delete", "held", "--purge-after", "1s")

	g.run("standby", "publish")
	standby.all[0].run("standby", "follow", bucket)
	compareSnapshots := func(g *gatewayProcess) {
		for snapshot, want := range images {
			got := filepath.Join(g.dir, "export")
			g.run("volume", "export", snapshot, got, "--force")
			must(t, "cmp", want, got)
		}
	}

	h := newHistory(t, rng)
	var collected int64
	for i := range 2 * trips {
		from, to := active.all[rng.IntN(3)], standby.all[rng.IntN(3)]
		active.inSync("crash", 3)
		active.through(h, rng, func() {
			name := fmt.Sprint("s", i)
			from.run("snapshot", "create", "crash", name, "--wait")
			images["crash@"+name] = filepath.Join(from.dir, name)
			from.run("volume", "export", "crash@"+name, images["crash@"+name])
			active.more(3000) // overwrites the volume
			collected += from.collect("crash", "--grace", "0").DeletedBytes
		})
		active.handOverUnderWrites(from, h, rng)
		wantWords(t, to.run("standby", "promote"), "nothing is lost")
		active, standby = standby, active

		active.owner("crash")
		if err := errors.Join(h.Crash(), h.Rebase(judge(t, active.opener(), h, oracle.KeepAcked))); err != nil {
			t.Fatal(err)
		}
		compareSnapshots(to)
		if v := to.show("crash"); !v.Protected || !v.Encoding.Encrypted || v.Policy.Ack != "quorum" || to.show(held).Trash == nil {
			t.Fatalf("switch-over %d has changed a volume: %+v\n%+v", i+1, v, to.show(held))
		}
		to.run("volume", "verify", "crash")
		to.run("mirror", "wait", "offsite", "--timeout", "2m")
	}
	if collected == 0 {
		t.Error("collection has deleted nothing")
	}
	for _, c := range []*nodes{active, standby} {
		var r result
		if !poll(2*time.Minute, func() bool { r = c.all[0].try("status", "--check"); return r.code == exitOK }) {
			t.Fatalf("a site stays unhealthy:\n%s%s", r.stdout, r.stderr)
		}
	}

	// The mirror alone has all of it.
	for _, g := range slices.Concat(standby.all, active.all) {
		g.kill()
	}
	last := newGatewayOn(t, mirror, smallCache, "--open")
	withKey(last)
	last.start().run("volume", "restore", "--from", mirror, "--volume", "crash")
	last.run("volume", "restore", "--from", mirror, "--volume", held)
	last.run("target", "create", crashTarget)
	last.run("lun", "map", crashTarget, "crash")
	last.verify(h, 0, oracle.KeepAcked)
	compareSnapshots(last)
	_, acked := h.Counts()
	t.Logf("campaign: %d switch-overs under writes: %d acknowledged operations and %d snapshots checked, 0 lost; %d MiB collected", 2*trips, acked, len(images), collected>>20)
}

// handOverUnderWrites runs the handover at g, with a collection and a session to each node at work.
func (c *nodes) handOverUnderWrites(g *gatewayProcess, h *oracle.History, rng *rand.Rand) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	var sessions atomic.Int32
	open := func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		return (&nodes{via: c.all[int(sessions.Add(1))%len(c.all)]}).opener()(ctx)
	}
	acked := func() uint64 { _, n := h.Counts(); return n }
	start, seed, done := acked(), rng.Uint64(), make(chan error, 1)
	go func() {
		_, err := oracle.Run(ctx, open, oracle.Options{
			History: h, Sessions: len(c.all), Seed: seed, MaxBlocks: 8, UnmapShare: 50, FlushShare: 30, ReadShare: 100,
		})
		done <- err
	}()
	c.until("the hosts write", func() bool { return acked() > start+300 || len(done) > 0 })
	g.run("volume", "gc", "crash", "--grace", "0")
	if len(done) > 0 {
		c.t.Fatalf("the writer has ended before the handover: %v", <-done)
	}
	before := acked()
	g.run("standby", "handover", "--force") // ends the sessions
	cancel()
	if violation, wrong := errors.AsType[*oracle.Violation](<-done); wrong {
		c.t.Fatal(violation)
	}
	c.t.Logf("%d operations were acknowledged during the handover", acked()-before)
}
