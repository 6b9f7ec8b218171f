package campaign

import (
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/backoff"
)

// command is a request to a site's admin API. It must be safe to repeat.
type command func(context.Context) error

// ask issues a command, and repeats it while the error says that a retry will help.
func (s *site) ask(c command) error {
	ctx, cancel := context.WithTimeout(api.Idempotent(s.Context()), 2*timeout)
	defer cancel()
	deadline := time.Now().Add(timeout)
	for pause := backoff.New(10*time.Millisecond, 500*time.Millisecond); ; time.Sleep(pause.Next()) {
		err := c(ctx)
		if ctx.Err() != nil {
			s.Fatalf("a command hangs at site %s: %v", s.name, err)
		}
		if err == nil || !s.transient(err) || time.Now().After(deadline) {
			return err
		}
	}
}

// failover matches the errors of a cluster whose leader or owner changes, as on a busy machine.
var failover = regexp.MustCompile(`no quorum|no leader|changing owner|no in-sync replica|node \w+ is unreachable|outcome is not known|standby|not opened it yet`)

func (s *site) transient(err error) bool {
	return s.clustered() && failover.MatchString(err.Error()) ||
		s.hadOutage && strings.Contains(err.Error(), "bucket unreachable") // its end has not been noticed yet
}

// run issues a command that must succeed. If a kill is due, it strikes during the command, which is
// repeated after the restart.
func (s *site) run(what string, c command) {
	s.Helper()
	s.note(what)
	if !s.killDue {
		if err := s.ask(c); err != nil {
			s.Fatalf("%s at site %s: %v", what, s.name, err)
		}
		return
	}
	ctx, cancel := context.WithTimeout(api.Idempotent(s.Context()), 2*timeout)
	defer cancel()
	err := s.killDuring(what, func() error { return c(ctx) })
	if s.start(); err != nil {
		s.eventually(func() error { return c(ctx) })
	}
}

func (s *site) changePolicy() bool {
	if !s.sound() {
		return false
	}
	ack := pick(s.sequence, "memory", "local", "object", "object")
	if s.killDue && ack == "memory" {
		return false // the restart would report a loss
	}
	if s.clustered() && ack != "object" {
		ack = "quorum" // so that no accident on one node excuses a loss
	}
	s.setPolicy(api.ChangeVolume{Ack: &ack})
	return true
}

func (s *site) setPolicy(r api.ChangeVolume) {
	s.bucket.policies = append(s.bucket.policies, *r.Ack)
	s.run("change policy", func(ctx context.Context) error {
		_, err := s.admin().ChangeVolume(ctx, volumeName, r)
		return err
	})
	s.ack = *r.Ack
}

// collectCommand runs a full cycle without a grace period, which uploads the backlog first.
func (s *site) collectCommand(volume string) command {
	return func(ctx context.Context) error {
		_, err := s.admin().CollectVolume(ctx, volume, api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})
		return err
	}
}

func (s *site) collect() bool {
	if !s.sound() {
		return false
	}
	s.run("collect", s.collectCommand(volumeName))
	s.barrier()
	return true
}

func (s *site) verify() {
	s.run("verify", func(ctx context.Context) error {
		found, err := s.admin().VerifyVolume(ctx, volumeName)
		if len(found.Damaged)+len(found.DamagedSnapshots) > 0 {
			s.Fatalf("site %s finds damage without an accident: %+v", s.name, found)
		}
		return err
	})
}

// splitBrain restores the volume at the other site. This site is not told, and rotates a key
// that the other lacks. The new owner must notice nothing of that, even after a restart.
func (s *site) splitBrain() bool {
	o := s.other()
	if !s.sound() || o.holds {
		return false
	}
	if len(s.snapshots) == 0 {
		s.takeSnapshot()
		s.barrier()
	}
	var neighbour *side
	if s.rng.IntN(6) == 0 {
		neighbour = s.neighbour()
	}
	o.restore(s.bucket)
	if s.rng.IntN(2) == 0 {
		o.rotateKey()
	}
	o.write(1)
	s.rotateKey()
	if neighbour != nil { // the records of the fenced volume can never be uploaded
		s.note("former owner: flood the neighbour")
		s.must(s.flood(neighbour, moreThanJournal))
		s.must(s.upload(neighbour.name))
	}
	if !o.clustered() {
		o.stop()
		o.start()
	}
	o.check()
	if o.sound() {
		o.verify()
	}
	o.readSnapshots()
	return true
}

// killDuring kills a node at a random moment of f or soon after, and returns f's error.
func (s *site) killDuring(what string, f func() error) error {
	s.killDue = false
	n, delay := pick(s.sequence, s.nodes...), 100*time.Microsecond<<s.rng.IntN(8)
	s.note("kill -9", n.Name, "after", delay)
	killed := make(chan error, 1)
	time.AfterFunc(delay, func() { killed <- n.kill() })
	err := f()
	s.must(<-killed)
	if err != nil {
		s.note("outcome: kill -9 interrupts "+what, err)
	}
	return err
}

func (s *site) killAndRestart() {
	_ = s.killDuring("", func() error { return nil })
	s.start()
}

// kill kills a gateway during writes or a command. Only the level memory may lose writes by that.
func (s *site) kill() bool {
	if !s.sound() {
		return false
	}
	if s.ack == "memory" || s.rng.IntN(4) == 0 {
		s.killDuringWrites()
		return true
	}
	s.killDue = true
	for s.killDue {
		pick(s.sequence, (*site).collect, (*site).rotateKey, (*site).takeSnapshot, (*site).deleteSnapshot,
			(*site).rollBackToSnapshot, (*site).clone, (*site).changeSide, (*site).changePolicy)(s)
	}
	return true
}

func (s *site) killDuringWrites() {
	next := s.extend(s.content, 8)
	s.written = append(s.written, next)
	before := len(s.content)
	if s.ack == "memory" {
		s.accident = time.Now()
	}
	var err error
	s.must(s.withLUN(volumeName, 0, func(ctx context.Context, lun *lun) error {
		err = s.killDuring("writes", func() error { return s.writeUpTo(ctx, lun, &s.content, next) })
		return nil
	}))
	s.start()
	if len(s.content) > before && s.ack == "object" {
		s.uploaded()
	}
	if s.dirty = false; err != nil {
		s.unsure = next[:len(s.content)+1]
	}
	if cause := s.observe(); cause != "" {
		s.Fatalf("site %s refuses after kill -9: %s", s.name, cause)
	}
}
