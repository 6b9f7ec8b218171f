package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// The crash campaign: a writer with an oracle against the running program, over iSCSI, and the
// program killed without warning, again and again. The number of rounds is ISERGATE_CRASH_ROUNDS; the
// seed of a run is printed and taken back through ISERGATE_SEED. Without a number of rounds it is always the same.

const (
	crashTarget = "iqn.2026-11.io.isergate:crash"
	crashBlocks = 16 << 20 / oracle.BlockSize
)

func crashRounds(t *testing.T, byDefault int) (rounds int, rng *rand.Rand) {
	get := func(name string, value uint64) uint64 {
		s := os.Getenv(name)
		if s == "" {
			return value
		}
		n, err := strconv.ParseUint(s, 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n
	}
	name := fnv.New64a()
	_, _ = name.Write([]byte(t.Name()))
	seed := name.Sum64() >> 1
	if testtier.Any() || os.Getenv("ISERGATE_CRASH_ROUNDS") != "" {
		seed = rand.Uint64() >> 1
	}
	seed = get("ISERGATE_SEED", seed)
	t.Logf("seed: ISERGATE_SEED=%d", seed)
	if testing.Short() {
		byDefault = (byDefault + 2) / 3
	}
	return int(get("ISERGATE_CRASH_ROUNDS", uint64(byDefault))), rand.New(rand.NewPCG(seed, 0))
}

// opener logs in to a LUN of the gateway, each time by the next of the transports; TCP if there are none.
func (g *gatewayProcess) opener(target string, lun uint16, by ...transport) oracle.Factory {
	var opened atomic.Uint32
	if len(by) == 0 {
		by = []transport{overTCP}
	}
	return func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		tr := by[int(opened.Add(1)-1)%len(by)]
		s, err := initiator.Dial(ctx, g.options(tr, "iqn.2026-11.io.isergate:oracle", target))
		if err != nil {
			return nil, 0, nil, err
		}
		l, err := s.OpenLUN(ctx, lun)
		if err != nil {
			s.Close()
			return nil, 0, nil, err
		}
		return l, l.BlockSize, func() { s.Kill() }, nil
	}
}

// verify judges the LUN.
func (g *gatewayProcess) verify(h *oracle.History, lun uint16, keep oracle.Keep) *oracle.Report {
	g.t.Helper()
	return judge(g.t, g.opener(crashTarget, lun), h, keep)
}

func judge(t testing.TB, open oracle.Factory, h *oracle.History, keep oracle.Keep) *oracle.Report {
	t.Helper()
	u, logical, closeUnit, err := open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer closeUnit()
	r, err := h.Verify(t.Context(), oracle.UnitReader(u, 0, logical), keep)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	return r
}

// fewestChecked is the least number of acknowledged operations that a test of them must check.
const fewestChecked = 20

func wantChecked(t testing.TB, acknowledged uint64) {
	t.Helper()
	if acknowledged < fewestChecked {
		t.Fatalf("only %d acknowledged operations were checked, want at least %d", acknowledged, fewestChecked)
	}
}

// writeAndKill runs the writer until it has fewestChecked acknowledgements, however slow the machine
// is. It calls kill after the given number of further ones, or after the given time if that comes first.
func writeAndKill(t testing.TB, open oracle.Factory, o oracle.Options, further uint64, within time.Duration, kill func()) (oracle.Result, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	due, killNow := context.WithCancel(ctx)
	killed := make(chan struct{})
	context.AfterFunc(due, func() {
		kill()
		cancel()
		close(killed)
	})
	var acked atomic.Uint64
	o.OnAck = func(uint64) {
		switch acked.Add(1) {
		case fewestChecked + further:
			killNow()
		case fewestChecked:
			time.AfterFunc(within, killNow)
		}
	}
	res, err := oracle.Run(ctx, open, o)
	if due.Err() == nil {
		t.Log("the writer ended before the kill:", err)
	}
	killNow()
	<-killed
	wantChecked(t, res.Acknowledged)
	return res, err
}

// writeUntilKilled runs the writer and kills the gateway after a random number of acknowledgements, or at a random time.
func (g *gatewayProcess) writeUntilKilled(h *oracle.History, rng *rand.Rand, by ...transport) oracle.Result {
	g.t.Helper()
	further, within := rng.Uint64N(600), time.Duration(1+rng.IntN(1500))*time.Millisecond
	res, err := writeAndKill(g.t, g.opener(crashTarget, 0, by...), oracle.Options{
		History: h, Workers: 16, Sessions: max(2, len(by)), Seed: rng.Uint64(),
		ZeroShare: 30, UnmapShare: 50, SameShare: 30, FlushShare: 30, ReadShare: 100, FUAShare: 50,
	}, further, within, g.kill)
	if v := (*oracle.Violation)(nil); errors.As(err, &v) {
		g.t.Fatal(err)
	}
	if err := h.Crash(); err != nil {
		g.t.Fatal(err)
	}
	return res
}

// lose removes a part of the data directory of a gateway that does not run. That it was there is certain.
func (g *gatewayProcess) lose(name string) {
	g.t.Helper()
	part := filepath.Join(g.data(), name)
	_, err := os.Stat(part)
	if err == nil {
		err = os.RemoveAll(part)
	}
	if err != nil {
		g.t.Fatal(err)
	}
}

func newHistory(t *testing.T, rng *rand.Rand) *oracle.History {
	t.Helper()
	h, err := oracle.NewHistory(oracle.Volume{1}, rng.Uint64(), crashBlocks)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// kill -9 at random moments, under load over TCP, over iSER, and over both at once: nothing acknowledged is lost, and what is there is a
// prefix of the order of writes, at `local` and at `object`.
func TestKillWhileWriting(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, level string
		rounds      int
		by          []transport
	}{
		{"local", "local", 6, []transport{overTCP}},
		{"object", "object", 6, []transport{overTCP}},
		{"local over iSER", "local", 3, []transport{overISER}},
		{"object over all", "object", 3, []transport{overISER, overTCP, onStream}},
	} {
		t.Run(c.name, func(t *testing.T) {
			rounds, rng := crashRounds(t, testtier.Soak.Pick(testtier.System.Pick(2, c.rounds), 30))
			g := newGateway(t, "--open").start()
			g.run("volume", "create", "crash", "--size", "16MiB", "--ack", c.level, "--flush", c.level, "--target", crashTarget)
			h := newHistory(t, rng)
			defer g.keepCollecting("crash")()
			var acked, maybe uint64
			for range rounds {
				res := g.writeUntilKilled(h, rng, c.by...)
				if rng.IntN(5) == 0 { // the home maps are a cache of the bucket
					g.lose("maps")
				}
				g.start()
				r := g.verify(h, 0, oracle.KeepAcked)
				if err := h.Rebase(r); err != nil {
					t.Fatal(err)
				}
				acked, maybe = acked+res.Acknowledged, maybe+r.KeptMaybe
			}
			t.Logf("campaign: %d rounds of kill -9 at %s, over %v: %d acknowledged operations checked, 0 lost; %d blocks of unanswered writes survived", rounds, c.level, c.by, acked, maybe)
		})
	}
}

// The whole data directory is gone: what was acknowledged at `object` is in the bucket, and at `local` a
// prefix is; the restore says up to where.
func TestDataDirectoryLost(t *testing.T) {
	t.Parallel()
	for level, keep := range map[string]oracle.Keep{"local": oracle.KeepPrefix, "object": oracle.KeepAcked} {
		t.Run(level, func(t *testing.T) {
			rounds, rng := crashRounds(t, testtier.Soak.Pick(2, 30))
			g := newGateway(t, "--open").start()
			g.run("volume", "create", "crash", "--size", "16MiB", "--ack", level, "--flush", level, "--target", crashTarget)
			g.run("drain") // the bucket has the volume, however early the kill comes
			h := newHistory(t, rng)
			var acked, lost uint64
			for range rounds {
				res := g.writeUntilKilled(h, rng)
				if err := os.RemoveAll(g.data()); err != nil {
					t.Fatal(err)
				}
				g.start()
				r := g.try("volume", "restore", "--from", g.bucket(), "--volume", "crash", "--output", "json")
				if r.code != exitOK {
					t.Fatalf("restore: exit %d\n%s", r.code, r.stderr)
				}
				var report struct {
					LSN        uint64 `json:"lsn"`
					Generation uint64 `json:"generation"`
					Time       any    `json:"time"`
					Gap        string `json:"gap"`
				}
				if err := json.Unmarshal([]byte(r.stdout), &report); err != nil || report.Gap == "" || report.Generation < 2 {
					t.Fatalf("restore says %s (%v)", r.stdout, err)
				}
				g.run("volume", "set", "crash", "--ack", level, "--flush", level)
				g.run("target", "create", crashTarget)
				g.run("lun", "map", crashTarget, "crash", "--lun", "0")
				rep := g.verify(h, 0, keep)
				if err := h.Rebase(rep); err != nil {
					t.Fatal(err)
				}
				acked, lost = acked+res.Acknowledged, lost+rep.LostAcked
			}
			t.Logf("campaign: %d rounds of kill -9 and loss of the data directory at %s: %d acknowledged operations; %d acknowledged block updates were not in the bucket yet; always a prefix", rounds, level, acked, lost)
			if level == "object" && lost != 0 {
				t.Errorf("%d acknowledged at object were lost", lost)
			}
		})
	}
}

// SIGTERM under load over all transports: everything accepted is journaled, whatever its level, in seconds.
func TestStopWhileWriting(t *testing.T) {
	t.Parallel()
	_, rng := crashRounds(t, 1)
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "crash", "--size", "16MiB", "--ack", "memory", "--flush", "local", "--target", crashTarget)
	h := newHistory(t, rng)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := oracle.Run(ctx, g.opener(crashTarget, 0, overTCP, overISER, onStream), oracle.Options{History: h, Workers: 12, Sessions: 3, Seed: rng.Uint64(), UnmapShare: 50})
		done <- err
	}()
	for {
		if _, acked := h.Counts(); acked > 200 {
			break
		}
		select {
		case err := <-done:
			t.Fatal(err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	start := time.Now()
	if code := g.stop(); code != 0 {
		t.Fatalf("exit %d", code)
	}
	t.Logf("stopped in %s", time.Since(start).Round(time.Millisecond))
	cancel()
	<-done
	if err := h.Crash(); err != nil {
		t.Fatal(err)
	}
	g.start()
	g.verify(h, 0, oracle.KeepAcked)
	if v := g.show("crash"); v.Generation != 1 {
		t.Errorf("a clean stop made generation %d", v.Generation)
	}
}
