package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/oracle"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// The campaign below the gateway: the running program in a guest, its data on ext4 on a disk that fails, does not answer, forgets, mixes up
// or changes what it holds, while initiators with oracles work over TCP and iSER. Its bucket is on another disk. ISERGATE_CRASH_ROUNDS is the
// number of guests, each of which meets every fault once, ISERGATE_SEED repeats the choices.

// diskFault is one kind of fault.
type diskFault struct {
	name string
	// inject does it, under load. It returns what there is to say of it.
	inject func(c *diskCampaign) string
	// passes: the gateway goes on serving, under the fault or when it is healed.
	passes bool
	// says is in an event or in the log while the fault is there; nil: nothing need be said.
	says *regexp.Regexp
	// reads: what is stored is read while the gateway that met the fault still runs.
	reads bool
	// away: the bucket does not answer from some time before the fault on, so that the journal alone has the latest writes.
	away bool
	// start: the fault is there when the gateway starts, once without what the system has cached; that start may fail.
	start bool
	// holds: what waits for the disk ends when the disk does, as its outcome is not known before.
	holds bool
}

// Places of the data directory.
const (
	inJournal   = "/disk/data/journal/*"
	inMaps      = "/disk/data/maps/*"
	inReadCache = "/disk/data/readcache"
	inCatalog   = "/disk/data/catalog"
)

var (
	journalFailed  = regexp.MustCompile(`volume_failed|journal device failed`)
	journalDamaged = regexp.MustCompile(`unreadable|damaged`)
)

var diskFaults = []diskFault{
	{name: "one write of the journal fails", says: journalFailed, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite}, within: c.spans(inJournal), times: 1, deed: fail})
	}},
	{name: "every write fails", says: journalFailed, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite}, deed: fail})
	}},
	{name: "one flush fails", says: journalFailed, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdFl}, times: 1, deed: fail})
	}},
	{name: "reads of the journal fail", reads: true, away: true, says: journalDamaged, inject: func(c *diskCampaign) string {
		c.forget()
		return c.spoil(&diskRule{kinds: []uint16{nbdRead}, within: c.spans(inJournal), deed: fail})
	}},
	{name: "reads of the read cache fail", passes: true, reads: true, inject: func(c *diskCampaign) string {
		c.dropCaches()
		return c.spoil(&diskRule{kinds: []uint16{nbdRead}, within: c.spans(inReadCache), deed: fail})
	}},
	{name: "reads of the journal fail at a start", start: true, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdRead}, within: c.spans(inJournal), deed: fail})
	}},
	{name: "reads of the maps fail at a start", start: true, inject: func(c *diskCampaign) string {
		c.dropCaches()
		return c.spoil(&diskRule{kinds: []uint16{nbdRead}, within: c.spans(inMaps), deed: fail})
	}},
	{name: "no answer for a while", passes: true, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdRead, nbdWrite, nbdFl}, times: 1, deed: stall, hold: time.Duration(1+c.rng.IntN(3)) * time.Second})
	}},
	{name: "no answer", holds: true, says: regexp.MustCompile(`contract_unmet.*the journal device has been unresponsive`), inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite, nbdFl}, deed: stall})
	}},
	{name: "bit rot in the journal", reads: true, away: true, says: journalDamaged, inject: func(c *diskCampaign) string { return c.rot(inJournal, 1+c.rng.IntN(3)) }},
	{name: "bit rot in the maps", reads: true, inject: func(c *diskCampaign) string { return c.rot(inMaps, 4) }},
	{name: "bit rot in the read cache", passes: true, reads: true, inject: func(c *diskCampaign) string { return c.rot(inReadCache, 8) }},
	{name: "bit rot in the index of the read cache", reads: true, inject: func(c *diskCampaign) string {
		c.kill() // only a start reads the index
		where := c.rot(inReadCache+".index", 4)
		if err := c.tryStart(); err != nil {
			c.t.Fatal(err)
		}
		return where
	}},
	{name: "dropped writes of the read cache", passes: true, reads: true, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite}, within: c.spans(inReadCache + "*"), times: 8, deed: drop})
	}},
	{name: "bit rot in the catalogue", passes: true, inject: func(c *diskCampaign) string { return c.rot(inCatalog, 1) }},
	{name: "misdirected reads", reads: true, away: true, inject: func(c *diskCampaign) string {
		c.forget()
		spans := slices.Concat(c.spans(inJournal), c.spans(inReadCache))
		// Once more, and a block may count as damaged: it is read four times.
		return c.spoil(&diskRule{kinds: []uint16{nbdRead}, within: spans, times: 3, deed: misplace, to: func(int64) int64 { return pick(c.rng, spans) }})
	}},
	{name: "a misdirected write", reads: true, away: true, says: journalDamaged, inject: func(c *diskCampaign) string {
		spans := c.spans(inJournal)
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite}, within: spans, times: 1, deed: misplace, to: func(int64) int64 { return pick(c.rng, spans[:1]) }})
	}},
	{name: "a dropped write", reads: true, away: true, says: journalDamaged, inject: func(c *diskCampaign) string {
		return c.spoil(&diskRule{kinds: []uint16{nbdWrite}, within: c.spans(inJournal), times: 1, deed: drop})
	}},
	{name: "no space left", passes: true, inject: func(c *diskCampaign) string {
		c.m.Run(`fallocate -l $(($(stat -f -c '%a*%S' /disk))) /disk/filler || true; dd if=/dev/zero of=/disk/filler2 bs=4k 2>/dev/null || true; true`)
		out, err := c.m.Try("ISERGATE_API=unix:/disk/data/api.sock /run/isergate volume create more --size 1GiB; ISERGATE_API=unix:/disk/data/api.sock /run/isergate volume delete more")
		return fmt.Sprintf("(volume create and delete meanwhile: %v %s)", err, strings.TrimSpace(out))
	}},
	{name: "stopped for a while", passes: true, inject: func(c *diskCampaign) string {
		seconds := 1 + c.rng.IntN(8)
		c.m.Run(fmt.Sprintf("kill -STOP %[1]s; sleep %[2]d; kill -CONT %[1]s", gatewayPID, seconds))
		return fmt.Sprintf("for %d s", seconds)
	}},
	{name: "the clock is set", passes: true, inject: func(c *diskCampaign) string {
		var steps []string
		for range 4 {
			step := c.rng.IntN(12*3600) - 6*3600
			c.m.Run(fmt.Sprintf("date -s @$(($(date +%%s) + %d)) >/dev/null; sleep 0.5", step))
			steps = append(steps, (time.Duration(step) * time.Second).String())
		}
		return strings.Join(steps, ", ")
	}},
	{name: "out of memory", inject: func(c *diskCampaign) string {
		c.m.Run("echo $((20 << 20)) >/sys/fs/cgroup/gateway/memory.max")
		return "20 MiB"
	}},
}

const gatewayPID = "$(cat /run/gateway.pid)"

// diskTally is what became of one kind of fault. A block that is read wrong ends the test.
type diskTally struct {
	rounds, acked, checked, unreadable, refused, lost int
	seen                                              map[string]int
}

// diskVolume is a volume with its history.
type diskVolume struct {
	level, target string
	history       *oracle.History
}

// diskCampaign is one guest of it.
type diskCampaign struct {
	t       *testing.T
	rng     *rand.Rand
	d       *disk
	m       *machine
	volumes []*diskVolume
	tally   *diskTally
	rule    *diskRule
	holds   bool       // of the fault
	mu      sync.Mutex // guards seen of the tally
}

func (c *diskCampaign) spoil(r *diskRule) string {
	c.t.Helper()
	if r.within != nil && len(r.within) == 0 {
		return nowhere
	}
	c.rule = r
	c.d.spoil(r)
	return ""
}

// history is that of the first 4 MiB of a volume: emulation is slow.
func (c *diskCampaign) history() *oracle.History {
	h, err := oracle.NewHistory(oracle.Volume{byte(len(c.volumes))}, c.rng.Uint64(), 4<<20/oracle.BlockSize)
	if err != nil {
		c.t.Fatal(err)
	}
	return h
}

func (c *diskCampaign) dropCaches() { c.m.Run("sync; echo 3 >/proc/sys/vm/drop_caches") }

// forget starts the gateway anew: what was written last is in its memory, and read from there.
func (c *diskCampaign) forget() {
	c.t.Helper()
	c.kill()
	if err := c.tryStart(); err != nil {
		c.t.Fatal(err)
	}
	c.dropCaches()
}

// spans are where on the disk files lie.
func (c *diskCampaign) spans(files string) []span {
	c.t.Helper()
	return append([]span{}, c.m.spans(c.t, files)...)
}

// nowhere is what inject says if there is nothing yet to which the fault could happen.
const nowhere = "did not happen: nothing is written there yet"

func (c *diskCampaign) rot(files string, bits int) string {
	c.t.Helper()
	spans := c.spans(files)
	if len(spans) == 0 {
		return nowhere
	}
	var at []string
	for range bits {
		off, err := c.d.rot(c.rng, spans)
		if err != nil {
			c.t.Fatal(err)
		}
		at = append(at, fmt.Sprint(off))
	}
	c.dropCaches()
	return "at " + strings.Join(at, " ")
}

// boot starts a machine whose gateway has its data on the disk.
func (c *diskCampaign) boot() {
	c.m = &machine{Guest: bootGuest(c.t, lab.Options{Forward: []int{3260}, Disk: c.d.uri()})}
	c.m.portal = c.m.Forwarded(3260)
	// The program itself must not be on the disk that fails.
	c.m.Run(`mkdir -p /disk && mount -t ext4 -o errors=continue /dev/vdb /disk && cp /disk/isergate /run/
sed 's/^cache:/cache:\n  unmet_after: 2s\n  command_wait: 5s/' /disk/config.yaml >/run/config.yaml
mount -t cgroup2 none /sys/fs/cgroup && mkdir /sys/fs/cgroup/gateway && echo +memory >/sys/fs/cgroup/cgroup.subtree_control`)
}

// tryStart starts the gateway; it returns what it says if it does not serve.
func (c *diskCampaign) tryStart() error {
	c.t.Helper()
	c.m.serve(c.t, `echo $$ >/run/gateway.pid; echo max >/sys/fs/cgroup/gateway/memory.max; echo $$ >/sys/fs/cgroup/gateway/cgroup.procs
exec /run/isergate serve --config /run/config.yaml --data-dir /disk/data --bucket file:///bucket --portal 0.0.0.0:3260 --open`)
	deadline := time.After(labtest.Limit)
	for {
		if out, err := c.m.Try("ISERGATE_API=unix:/disk/data/api.sock /run/isergate status --wait 5s"); err == nil {
			return nil
		} else if isClosed(c.m.gateway.Done()) {
			return fmt.Errorf("%s", strings.TrimSpace(c.m.gateway.Output()))
		} else {
			select {
			case <-deadline:
				c.t.Fatalf("the gateway does not serve: %s\n%s", out, c.m.gateway.Output())
			default:
			}
		}
	}
}

// isClosed reports whether a channel is closed.
func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// ask runs a command of the program and decodes its output.
func (c *diskCampaign) ask(into any, args string) error {
	out, err := c.m.Try("ISERGATE_API=unix:/disk/data/api.sock timeout 20 /run/isergate " + args + " --output json")
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return json.Unmarshal([]byte(out), into)
}

// kill ends the gateway and waits until it is gone.
func (c *diskCampaign) kill() {
	c.m.Run("kill -9 " + gatewayPID + " || true")
	select {
	case <-c.m.gateway.Done():
	case <-time.After(labtest.Limit):
		c.t.Fatal("the gateway does not die")
	}
}

// opener logs in by TCP and iSER in turn; what commands end with is counted.
func (c *diskCampaign) opener(v *diskVolume) oracle.Factory {
	var opened atomic.Uint32
	return func(ctx context.Context) (oracle.Unit, uint32, func(), error) {
		o := initiator.Options{Portal: c.m.portal, InitiatorName: "iqn.2026-11.io.isergate:oracle", TargetName: v.target}
		if opened.Add(1)%2 == 0 {
			o.ISER = &initiator.ISER{}
		}
		s, err := initiator.Dial(ctx, o)
		if err != nil {
			return nil, 0, nil, err
		}
		l, err := s.OpenLUN(ctx, 0)
		if err != nil {
			s.Close()
			return nil, 0, nil, err
		}
		return &judgedUnit{l, c}, l.BlockSize, func() { s.Kill() }, nil
	}
}

// judgedUnit counts how commands end, and fails the test if one does not end.
type judgedUnit struct {
	*initiator.LUN
	c *diskCampaign
}

// commandLimit is far beyond what a command may wait (command_wait, 5 s here).
const commandLimit = 90 * time.Second

// busyLimit is how long a command may be answered with BUSY again and again before it is given up.
const busyLimit = 10 * time.Second

func (u *judgedUnit) judge(ctx context.Context, what string, do func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, commandLimit)
	defer cancel()
	// The initiator repeats what is answered with BUSY: an answer in time, and here the end.
	from := u.BusyAnswers()
	busy := func() bool { return u.BusyAnswers() > from }
	stopped := make(chan struct{})
	defer close(stopped)
	go func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for began := time.Now(); ; {
			select {
			case <-tick.C:
				if busy() && time.Since(began) > busyLimit {
					cancel()
				}
			case <-stopped:
				return
			}
		}
	}()
	err := do(limited)
	if err == nil || ctx.Err() != nil {
		return err
	}
	text, status := err.Error(), (*initiator.StatusError)(nil)
	switch {
	case errors.As(err, &status):
		text = what + ": " + strings.TrimPrefix(status.Error(), "initiator: ")
	case limited.Err() != nil && busy():
		text = what + ": BUSY"
	case limited.Err() != nil && u.c.holds:
		text = what + ": held by the device"
	case limited.Err() != nil:
		u.c.t.Errorf("a %s does not end within %v", what, commandLimit)
	case errors.Is(err, initiator.ErrConnection), errors.Is(err, initiator.ErrClosed):
		text = "connection lost"
	}
	u.c.mu.Lock()
	defer u.c.mu.Unlock()
	u.c.tally.seen[text]++
	return err
}

func (u *judgedUnit) Read(ctx context.Context, lba uint64, p []byte) error {
	return u.judge(ctx, "read", func(ctx context.Context) error { return u.LUN.Read(ctx, lba, p) })
}

func (u *judgedUnit) Write(ctx context.Context, lba uint64, p []byte, fua bool) error {
	return u.judge(ctx, "write", func(ctx context.Context) error { return u.LUN.Write(ctx, lba, p, fua) })
}

func (u *judgedUnit) Flush(ctx context.Context) error {
	return u.judge(ctx, "flush", u.LUN.Flush)
}

func (u *judgedUnit) Unmap(ctx context.Context, ranges ...initiator.Range) error {
	return u.judge(ctx, "unmap", func(ctx context.Context) error { return u.LUN.Unmap(ctx, ranges...) })
}

func (u *judgedUnit) WriteSame(ctx context.Context, lba uint64, count uint32, block []byte, unmap bool) error {
	return u.judge(ctx, "write-same", func(ctx context.Context) error { return u.LUN.WriteSame(ctx, lba, count, block, unmap) })
}

// scan reads every block. One that cannot be read is counted, and written anew if mend is set; one that is not what it must be fails the test.
func (c *diskCampaign) scan(v *diskVolume, mend bool) (unreadable int) {
	c.t.Helper()
	u, logical, closeUnit, err := c.opener(v)(c.t.Context())
	if status := (*initiator.StatusError)(nil); !mend && errors.As(err, &status) {
		return int(v.history.Blocks()) // it is out of service
	}
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", v.level, err, c.m.gateway.Output())
	}
	defer closeUnit()
	h, per := v.history, uint64(oracle.BlockSize/logical)
	const step = 64
	buf := make([]byte, step*oracle.BlockSize)
	one := func(b uint64) {
		p := buf[:oracle.BlockSize]
		if err := u.Read(c.t.Context(), b*per, p); err == nil {
			if err := h.CheckRead(b, p); err != nil {
				c.t.Fatalf("%s: %v", v.level, err)
			}
			return
		} else if status := (*initiator.StatusError)(nil); !errors.As(err, &status) {
			c.t.Fatalf("%s: block %d: %v\n%s", v.level, b, err, c.m.gateway.Output())
		}
		unreadable++
		if !mend {
			return
		}
		op, err := h.Submit(oracle.Write, b, 1, false)
		if err != nil {
			c.t.Fatal(err)
		}
		h.Fill(op, 0, p)
		if err := u.Write(c.t.Context(), b*per, p, false); err != nil {
			c.t.Fatalf("%s: an unreadable block cannot be written anew: %v", v.level, err)
		}
		if err := h.Ack(op); err != nil {
			c.t.Fatal(err)
		}
	}
	for b := uint64(0); b < h.Blocks(); b += step {
		n := min(step, h.Blocks()-b)
		if err := u.Read(c.t.Context(), b*per, buf[:n*oracle.BlockSize]); err == nil {
			for i := range n {
				if err := h.CheckRead(b+i, buf[i*oracle.BlockSize:(i+1)*oracle.BlockSize]); err != nil {
					c.t.Fatalf("%s: %v", v.level, err)
				}
			}
			c.tally.checked += int(n)
			continue
		}
		for i := range n {
			one(b + i)
		}
		c.tally.checked += int(n)
	}
	return unreadable
}

// said waits until the gateway says something in its log or in an event.
func (c *diskCampaign) said(what *regexp.Regexp) {
	c.t.Helper()
	deadline := time.Now().Add(90 * time.Second)
	for {
		var s api.Status
		var events []api.Event
		err := errors.Join(c.ask(&s, "status"), c.ask(&events, "events"))
		text := c.m.gateway.Output()
		for _, e := range events {
			if e.Time.Before(s.Started) { // of another fault
				continue
			}
			text += e.Type + " " + e.Text + "\n"
		}
		if line := what.FindString(text); line != "" {
			for l := range strings.Lines(text) {
				if what.MatchString(l) {
					c.t.Logf("    it says: %s", strings.TrimSpace(l))
					break
				}
			}
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("nothing says %q (%v):\n%s", what, err, text)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// round is one fault.
func (c *diskCampaign) round(f diskFault) {
	t := c.t
	t.Helper()
	began := time.Now()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var acked atomic.Int64
	ended := make(chan error, len(c.volumes))
	reads := 200
	if f.away {
		reads = 0 // those that need the bucket would only wait for it
	}
	for _, v := range c.volumes {
		seed := c.rng.Uint64()
		go func() {
			_, err := oracle.Run(ctx, c.opener(v), oracle.Options{
				History: v.history, Workers: 8, Sessions: 2, Seed: seed, MaxBlocks: 16,
				ZeroShare: 30, UnmapShare: 50, SameShare: 30, FlushShare: 30, ReadShare: reads, FUAShare: 50,
				OnAck: func(uint64) { acked.Add(1) },
			})
			ended <- err
		}()
	}
	var errs []error
	// progress waits for more acknowledgements, or until all writers have ended, or, for a fault that may stop everything, for a time.
	progress := func(more int64, atMost time.Duration) bool {
		t.Helper()
		from, deadline := acked.Load(), time.Now().Add(atMost)
		for acked.Load() < from+more && len(errs) < len(c.volumes) && time.Now().Before(deadline) {
			select {
			case err := <-ended:
				errs = append(errs, err)
			case <-time.After(20 * time.Millisecond):
			}
		}
		return acked.Load() >= from+more
	}
	if !progress(40+c.rng.Int64N(100), labtest.Limit) {
		t.Fatalf("no progress before the fault: %v\n%s", errs, c.m.gateway.Output())
	}
	checkDiskThread(t, c.m.metrics())
	if f.away {
		c.m.Run("mv /bucket /bucket.away")
		progress(100, 20*time.Second)
	}
	what := f.inject(c)
	switch {
	case f.passes && !progress(50, labtest.Limit):
		t.Errorf("it does not go on: %v\n%s", errs, c.m.gateway.Output())
	case !f.passes:
		progress(60, 20*time.Second)
	}
	if f.says != nil && !f.reads {
		c.said(f.says)
	}
	cancel()
	for len(errs) < len(c.volumes) {
		errs = append(errs, <-ended)
	}
	for _, err := range errs {
		if violation := (*oracle.Violation)(nil); errors.As(err, &violation) {
			t.Fatal(err)
		}
	}
	if f.away {
		c.m.Run("mv /bucket.away /bucket")
	}
	live := 0
	if f.reads && !isClosed(c.m.gateway.Done()) {
		c.dropCaches()
		for _, v := range c.volumes {
			live += c.scan(v, false)
		}
		if live > 0 && f.says != nil {
			c.said(f.says)
		}
	}
	died := isClosed(c.m.gateway.Done())
	if died {
		t.Logf("    the gateway died:\n%s", tail(c.m.gateway.Output(), 30))
	}
	if f.start {
		c.kill()
		c.m.Run("umount /disk; mount -t ext4 -o errors=continue /dev/vdb /disk")
		if err := c.tryStart(); err != nil {
			t.Logf("    it does not start: %s", tail(err.Error(), 1))
		}
	}
	spoiled := 0
	if c.rule != nil {
		spoiled = c.d.spoiledBy(c.rule)
		if spoiled == 0 {
			t.Errorf("the fault never happened")
		}
		c.rule = nil
	}
	c.d.spoil()
	c.kill()
	for _, v := range c.volumes {
		if err := v.history.Crash(); err != nil {
			t.Fatal(err)
		}
	}
	// What is repaired: the file system, and room on it.
	c.m.Run(`rm -f /disk/filler /disk/filler2 || true
until_true 60 umount /disk
e2fsck -f -y /dev/vdb >/run/fsck 2>&1 || [ $? -lt 4 ] || { cat /run/fsck; exit 1; }
mount -t ext4 -o errors=continue /dev/vdb /disk`)
	keepLocal := oracle.KeepAcked
	// giveUp is what the operator does then: what `local` alone had is lost, and that is announced.
	giveUp := func(why string) {
		t.Helper()
		t.Logf("    %s", why)
		if keepLocal == oracle.KeepPrefix {
			t.Fatal("the journal was replaced already")
		}
		keepLocal = oracle.KeepPrefix
		c.tally.refused++
		c.kill()
		c.m.Run("rm -rf /disk/moved; mv /disk/data/journal /disk/moved")
		if err := c.tryStart(); err != nil {
			t.Fatalf("it does not start without its journal: %v", err)
		}
	}
	refusal := c.tryStart()
	if refusal != nil && strings.Contains(refusal.Error(), "copy catalog.previous over it") {
		t.Logf("    it does not start: %s", tail(refusal.Error(), 1))
		c.tally.refused++
		c.m.Run("cp /disk/data/catalog.previous /disk/data/catalog")
		refusal = c.tryStart()
	}
	if refusal != nil {
		last := tail(refusal.Error(), 1)
		if !strings.Contains(last, "move the directory away") {
			t.Fatalf("the refusal does not say what to do:\n%s", refusal)
		}
		giveUp("it does not start: " + last)
	}
	// Then either everything reaches the bucket, or the volume is out of service for damage.
	generation := map[*diskVolume]uint64{}
	for again := true; again; {
		again = false
		for _, v := range c.volumes {
			var shown api.Volume
			c.until(func() error {
				if err := c.ask(&shown, "volume show "+v.level); err != nil {
					return err
				}
				if w := shown.Watermarks; shown.State != "failed" && (shown.State != "available" || w.Object.LSN < w.Acked.LSN) {
					return fmt.Errorf("volume %s is %s, %d of %d are in its bucket: %s", v.level, shown.State, w.Object.LSN, w.Acked.LSN, cmp.Or(shown.Reason, shown.LastObjectError))
				}
				return nil
			})
			if w := shown.Watermarks; w.Object.LSN > w.Local.LSN || w.Local.LSN > w.Acked.LSN {
				t.Errorf("%s: a level claims more than one below it: %+v", v.level, w)
			}
			generation[v] = shown.Generation
			if shown.State == "failed" {
				if !strings.Contains(shown.Reason, "damaged") {
					t.Fatalf("%s failed: %s", v.level, shown.Reason)
				}
				giveUp(fmt.Sprintf("%s is out of service: %s", v.level, shown.Reason))
				again = true
				break
			}
		}
	}
	unreadable := 0
	for _, v := range c.volumes {
		keep := oracle.KeepAcked
		if v.level == "local" {
			keep = keepLocal
		}
		if keep == oracle.KeepAcked {
			unreadable += c.scan(v, true)
		}
		u, logical, closeUnit, err := c.opener(v)(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if keepLocal == oracle.KeepPrefix { // the loss is told by the first flush, once
			if u.Flush(t.Context()) == nil {
				t.Errorf("%s: the first flush after the journal was replaced says nothing of it", v.level)
			}
			if err := u.Flush(t.Context()); err != nil {
				t.Errorf("%s: the second flush: %v", v.level, err)
			}
		}
		r, err := v.history.Verify(t.Context(), oracle.UnitReader(u, 0, logical), keep)
		if err == nil {
			err = r.Err()
		}
		closeUnit()
		if err != nil {
			t.Fatalf("%s: %v\n%s", v.level, err, c.m.gateway.Output())
		}
		if r.LostAcked > 0 && keep == oracle.KeepAcked || keepLocal == oracle.KeepPrefix && generation[v] < 2 {
			t.Fatalf("%s: %d lost, generation %d", v.level, r.LostAcked, generation[v])
		}
		c.tally.lost += int(r.LostAcked)
		if err := v.history.Rebase(r); err != nil {
			t.Fatal(err)
		}
	}
	if what != nowhere {
		c.tally.rounds++
	}
	c.tally.acked += int(acked.Load())
	c.tally.unreadable += max(live, unreadable)
	t.Logf("%s %s: %d acknowledged, %d commands of the disk spoiled, %d blocks unreadable while it ran, %d after the restart, died: %v; writers ended with %v; %v",
		f.name, what, acked.Load(), spoiled, live, unreadable, died, errs, time.Since(began).Round(100*time.Millisecond))
}

func (c *diskCampaign) until(check func() error) {
	c.t.Helper()
	deadline := time.Now().Add(labtest.Limit)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("%v\n%s", err, c.m.gateway.Output())
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// tail are the last lines of a text.
func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// Whatever a disk does to the gateway, a read returns what was written or an error, and nothing acknowledged is lost, but for what `local` alone had
// when the operator gives the journal up, which then is a prefix, and announced.
func TestDiskFaults(t *testing.T) {
	testtier.Soak.Only(t)
	t.Parallel()
	rounds, rng := crashRounds(t, 1)
	tallies := map[string]*diskTally{}
	for range rounds {
		t.Run("guest", func(t *testing.T) {
			c := &diskCampaign{t: t, rng: rng, d: newMachineDisk(t, "ext4"), tally: &diskTally{seen: map[string]int{}}}
			c.boot()
			if err := c.tryStart(); err != nil {
				t.Fatal(err)
			}
			for _, level := range []string{"local", "object"} {
				v := &diskVolume{level, crashTarget + "." + level, c.history()}
				c.volumes = append(c.volumes, v)
				c.m.Run(fmt.Sprintf("ISERGATE_API=unix:/disk/data/api.sock /run/isergate volume create %s --size 16MiB --ack %s --flush %s --target %s", v.level, v.level, v.level, v.target))
			}
			// One more change: the catalogue before the last one has both volumes.
			c.m.Run("ISERGATE_API=unix:/disk/data/api.sock /run/isergate volume create spare --size 16MiB")
			for _, i := range rng.Perm(len(diskFaults)) {
				f := diskFaults[i]
				if tallies[f.name] == nil {
					tallies[f.name] = &diskTally{seen: map[string]int{}}
				}
				c.tally, c.holds = tallies[f.name], f.holds
				if !t.Run(f.name, func(t *testing.T) {
					c.t, c.m.Guest = t, c.m.On(t)
					c.round(f)
				}) {
					return
				}
			}
		})
	}
	var table strings.Builder
	fmt.Fprintf(&table, "| fault | rounds | acknowledged | blocks read back | wrong | unreadable | had to be repaired by hand | given up with the journal | what initiators saw |\n|---|---|---|---|---|---|---|---|---|\n")
	for _, f := range diskFaults {
		if y := tallies[f.name]; y != nil && y.rounds > 0 {
			var seen []string
			for _, text := range slices.Sorted(maps.Keys(y.seen)) {
				seen = append(seen, fmt.Sprintf("%s (%d)", text, y.seen[text]))
			}
			fmt.Fprintf(&table, "| %s | %d | %d | %d | 0 | %d | %d | %d | %s |\n", f.name, y.rounds, y.acked, y.checked, y.unreadable, y.refused, y.lost, strings.Join(seen, ", "))
		}
	}
	t.Logf("campaign: disk faults\n%s", table.String())
}
