package e2e

import (
	"context"
	bigendian "encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
)

// Every policy that a node takes, with every command that changes blocks or asks for a level, against the two faults that tell the levels
// apart: the process is killed (`local` survives), and the data directory is gone (`object` survives).

// levels are those of a node without a cluster, weakest first.
var levels = []string{"memory", "local", "object"}

// subject is one volume under test, with its writer's history.
type subject struct {
	name, ack, flush string
	lun              uint16
	off              bool // its write cache is switched off by MODE SELECT
	generation       uint64
	history          *oracle.History
	acked            atomic.Uint64 // in this round
}

// acknowledges is the level at which a plain write gets GOOD.
func (s *subject) acknowledges() string {
	if s.off {
		return s.flush
	}
	return s.ack
}

// reaches reports whether level is not below least.
func reaches(level, least string) bool {
	return slices.Index(levels, level) >= slices.Index(levels, least)
}

// keep is what must be there after a fault that a level survives, and no weaker one.
func (s *subject) keep(survivor string) oracle.Keep {
	switch {
	case reaches(s.acknowledges(), survivor):
		return oracle.KeepAcked
	case reaches(s.flush, survivor):
		return oracle.KeepFlushed
	}
	return oracle.KeepPrefix
}

// comparing sends every other write of one block as COMPARE AND WRITE. Whoever writes holds the block meanwhile.
type comparing struct {
	*initiator.LUN
	n atomic.Uint64
}

// Write implements oracle.Unit.
func (u *comparing) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	if len(p) != oracle.BlockSize || u.n.Add(1)%2 == 0 {
		return u.LUN.Write(ctx, lba, p, fua)
	}
	both := make([]byte, 2*len(p))
	if err := u.Read(ctx, lba, both[:len(p)]); err != nil {
		return err
	}
	copy(both[len(p):], p)
	cdb := make([]byte, 16)
	cdb[0], cdb[13] = 0x89, byte(len(p)/int(u.BlockSize))
	if fua {
		cdb[1] = 0x08
	}
	bigendian.BigEndian.PutUint64(cdb[2:], lba)
	_, err := u.Do(ctx, cdb, both, nil)
	return err
}

// dial opens the subject's LUN, until the test ends or close is called.
func (g *gatewayProcess) dial(ctx context.Context, lun uint16) (l *initiator.LUN, closeSession func(), err error) {
	s, err := initiator.Dial(ctx, g.options(overTCP, "iqn.2026-11.io.isergate:oracle", crashTarget))
	if err != nil {
		return nil, nil, err
	}
	l, err = s.OpenLUN(ctx, lun)
	if err != nil {
		s.Kill()
		return nil, nil, err
	}
	return l, s.Kill, nil
}

// with calls f with the subject's LUN.
func (g *gatewayProcess) with(s *subject, f func(l *initiator.LUN) error) {
	g.t.Helper()
	l, closeSession, err := g.dial(g.t.Context(), s.lun)
	if err == nil {
		defer closeSession()
		err = f(l)
	}
	if err != nil {
		g.t.Fatalf("%s: %v", s.name, err)
	}
}

const cachingPage = 0x08

// writeCache reads WCE.
func writeCache(ctx context.Context, l *initiator.LUN) (bool, error) {
	page, err := l.ModeSense(ctx, cachingPage, 0)
	if err == nil && len(page) < 8+3 {
		err = fmt.Errorf("the caching mode page: %x", page)
	}
	if err != nil {
		return false, err
	}
	return page[8+2]&0x04 != 0, nil
}

// setWriteCache is MODE SELECT of WCE.
func setWriteCache(ctx context.Context, l *initiator.LUN, on bool) error {
	page, err := l.ModeSense(ctx, cachingPage, 0)
	if err != nil {
		return err
	}
	clear(page[:8])
	page[8+2] &^= 0x04
	if on {
		page[8+2] |= 0x04
	}
	_, err = l.Do(ctx, []byte{0x55, 0x10, 0, 0, 0, 0, 0, 0, byte(len(page)), 0}, page, nil)
	return err
}

// isLost reports whether a flush failed as the first one does after acknowledged writes were lost.
func isLost(err error) bool {
	status := (*initiator.StatusError)(nil)
	return errors.As(err, &status) && status.Sense.Is(initiator.KeyHardwareError, 0x0c, 0x02)
}

// campaign is a gateway with a volume of each policy.
type campaign struct {
	*gatewayProcess
	rng      *rand.Rand
	subjects []*subject
}

func newCampaign(t *testing.T, rng *rand.Rand) *campaign {
	c := &campaign{gatewayProcess: newGateway(t, "--open").start(), rng: rng}
	for i, ack := range levels {
		for _, flush := range levels[i:] {
			s := &subject{name: ack + "-" + flush, ack: ack, flush: flush, lun: uint16(len(c.subjects)), generation: 1}
			var err error
			if s.history, err = oracle.NewHistory(oracle.Volume{byte(s.lun) + 1}, rng.Uint64(), 2<<20/oracle.BlockSize); err != nil {
				t.Fatal(err)
			}
			c.run("volume", "create", s.name, "--size", "2MiB", "--ack", ack, "--flush", flush, "--target", crashTarget, "--lun", fmt.Sprint(s.lun))
			c.subjects = append(c.subjects, s)
		}
	}
	return c
}

// write has all volumes written at once: so many operations each, or, if that is 0, until ctx ends. While the bucket is away nothing asks for the
// flush level, or for what was there before.
func (c *campaign) write(ctx context.Context, operations uint64, away bool) {
	var wg sync.WaitGroup
	for _, s := range c.subjects {
		o := oracle.Options{
			History: s.history, Workers: 4, Operations: operations, MaxBlocks: 4, Seed: c.rng.Uint64(),
			ZeroShare: 60, UnmapShare: 80, SameShare: 60, FlushShare: 40, ReadShare: 50, FUAShare: 80,
			OnAck: func(uint64) { s.acked.Add(1) },
		}
		if away {
			o.FlushShare, o.FUAShare, o.ReadShare = 0, 0, 0
		}
		wg.Go(func() {
			_, err := oracle.Run(ctx, func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
				l, closeSession, err := c.dial(ctx, s.lun)
				if err != nil {
					return nil, 0, nil, err
				}
				if away {
					return l, l.BlockSize, closeSession, nil
				}
				return &comparing{LUN: l}, l.BlockSize, closeSession, nil
			}, o)
			if v := (*oracle.Violation)(nil); err != nil && (ctx.Err() == nil || errors.As(err, &v)) {
				c.t.Errorf("%s: %v", s.name, err)
			}
		})
	}
	wg.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// writeUntilKilled writes until each volume that can has so many acknowledgements, and a little longer; then it kills the gateway.
func (c *campaign) writeUntilKilled(enough uint64, away bool) {
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	for _, s := range c.subjects {
		s.acked.Store(0)
	}
	more := time.Duration(c.rng.IntN(50)) * time.Millisecond
	killed := make(chan struct{})
	go func() {
		defer close(killed)
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil && !c.t.Failed() && slices.ContainsFunc(c.subjects, func(s *subject) bool {
			return s.acked.Load() < enough && !(away && s.acknowledges() == "object")
		}) {
			<-tick.C
		}
		<-time.After(more)
		cancel()
		c.kill()
	}()
	c.write(ctx, 0, away)
	cancel()
	<-killed
	for _, s := range c.subjects {
		if err := s.history.Crash(); err != nil {
			c.t.Fatal(err)
		}
	}
}

// switchCache switches the write caches of those volumes that have one.
func (c *campaign) switchCache(on bool) {
	c.t.Helper()
	for _, s := range c.subjects {
		c.with(s, func(l *initiator.LUN) error {
			ctx := c.t.Context()
			if s.ack != s.flush {
				if err := setWriteCache(ctx, l, on); err != nil {
					return fmt.Errorf("MODE SELECT of WCE=%v: %w", on, err)
				}
				s.off = !on
			}
			got, err := writeCache(ctx, l)
			if want := s.acknowledges() != s.flush; err == nil && got != want {
				err = fmt.Errorf("WCE is %v, want %v", got, want)
			}
			return err
		})
	}
}

// judge reads the volumes back and returns how many acknowledged updates of blocks are gone, for each.
func (c *campaign) judge(survivor string) map[string]uint64 {
	c.t.Helper()
	lost := make(map[string]uint64)
	for _, s := range c.subjects {
		c.with(s, func(l *initiator.LUN) error {
			r, err := s.history.Verify(c.t.Context(), oracle.UnitReader(l, 0, l.BlockSize), s.keep(survivor))
			if err == nil {
				err = r.Err()
			}
			if err == nil {
				lost[s.name] = r.LostAcked
				err = s.history.Rebase(r)
			}
			return err
		})
	}
	return lost
}

// announced wants a loss to be announced, or none: by the generation, and once by a flush.
func (c *campaign) announced(s *subject, loss bool) {
	c.t.Helper()
	if loss {
		s.generation++
	}
	if v := c.show(s.name); v.Generation != s.generation {
		c.t.Errorf("%s: generation %d, want %d", s.name, v.Generation, s.generation)
	}
	c.with(s, func(l *initiator.LUN) error {
		if err := l.Flush(c.t.Context()); loss != isLost(err) || !loss && err != nil {
			c.t.Errorf("%s: the first flush after the fault: %v; writes were lost: %v", s.name, err, loss)
		}
		if err := l.Flush(c.t.Context()); err != nil {
			return fmt.Errorf("the second flush after the fault: %w", err)
		}
		return nil
	})
}

// countEvents returns how many events of a kind there were since the start.
func (g *gatewayProcess) countEvents(severity, kind string) string {
	g.t.Helper()
	return g.metric(fmt.Sprintf("isergate_events_total{severity=%q,type=%q}", severity, kind))
}

// TestPoliciesKilled kills the gateway under a writer on each policy; the write caches are as the policy has it, switched off by MODE SELECT
// between two writes, still off after a restart, and on again.
func TestPoliciesKilled(t *testing.T) {
	t.Parallel()
	rounds, rng := crashRounds(t, testtier.Soak.Pick(4, 12))
	c := newCampaign(t, rng)
	lost := make(map[string]uint64)
	var acked uint64
	for round := range rounds {
		switch round % 4 {
		case 1:
			c.write(t.Context(), 50, false)
			c.switchCache(false)
		case 3:
			c.switchCache(true)
		}
		c.writeUntilKilled(50+rng.Uint64N(100), false)
		c.start()
		losers := 0
		for name, n := range c.judge("local") {
			lost[name] += n
		}
		for _, s := range c.subjects {
			acked += s.acked.Load()
			loss := s.acknowledges() == "memory"
			if loss {
				losers++
			}
			c.announced(s, loss)
		}
		for severity, kind := range map[string]string{"error": "writes_lost", "warning": "lost_writes_reported"} {
			if got := c.countEvents(severity, kind); got != fmt.Sprint(losers) {
				t.Errorf("%s events %s, want %d", got, kind, losers)
			}
		}
	}
	t.Logf("campaign: %d rounds of kill -9 over %d policies: %d acknowledged operations checked; updates of blocks acknowledged below `local` that are gone, each a suffix: %v", rounds, len(c.subjects), acked, lost)
}

// TestPoliciesDirectoryLost takes the bucket away, writes on at whatever is acknowledged without it, kills the gateway and removes its data directory: what was
// acknowledged at `object` is there after a restore, of the rest a suffix is gone.
func TestPoliciesDirectoryLost(t *testing.T) {
	t.Parallel()
	rounds, rng := crashRounds(t, testtier.Soak.Pick(2, 6))
	c := newCampaign(t, rng)
	bucket := c.dir + "/bucket"
	lost := make(map[string]uint64)
	var acked uint64
	for round := range rounds {
		c.write(t.Context(), 50, false)
		for _, s := range c.subjects {
			if round == 0 { // so that the bucket knows it
				c.run("volume", "wait", s.name, "--level", "object")
			}
			s.off = false // a restored volume has the policy that it is given
		}
		if round%2 == 1 {
			c.switchCache(false)
			c.write(t.Context(), 20, false) // the first of these brings all before it to the flush level
		}
		if err := os.Rename(bucket, bucket+".away"); err != nil {
			t.Fatal(err)
		}
		c.writeUntilKilled(20+rng.Uint64N(50), true)
		for _, err := range []error{os.RemoveAll(c.data()), os.Rename(bucket+".away", bucket)} {
			if err != nil {
				t.Fatal(err)
			}
		}
		c.start()
		for i, s := range c.subjects {
			acked += s.acked.Load()
			r := c.run("volume", "restore", "--from", c.bucket(), "--volume", s.name, "--output", "json")
			var report struct {
				Generation uint64 `json:"generation"`
			}
			if err := json.Unmarshal([]byte(r), &report); err != nil || report.Generation <= s.generation {
				t.Errorf("%s: restore says %s (%v)", s.name, r, err)
			}
			s.generation = report.Generation
			c.run("volume", "set", s.name, "--ack", s.ack, "--flush", s.flush)
			if i == 0 {
				c.run("target", "create", crashTarget)
			}
			c.run("lun", "map", crashTarget, s.name, "--lun", fmt.Sprint(s.lun))
		}
		for name, n := range c.judge("object") {
			lost[name] += n
			s := c.subjects[slices.IndexFunc(c.subjects, func(s *subject) bool { return s.name == name })]
			if kept := s.acknowledges() == "object"; kept != (n == 0) {
				t.Errorf("%s: %d updates of blocks are gone, of %d operations acknowledged while the bucket was away", name, n, s.acked.Load())
			}
		}
	}
	t.Logf("campaign: %d rounds of loss of the data directory over %d policies: %d operations acknowledged while the bucket was away; updates of blocks that are gone, each a suffix: %v", rounds, len(c.subjects), acked, lost)
}
