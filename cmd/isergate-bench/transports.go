package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// Names of targets of the comparison of transports.
const (
	overISER  = "iSER"
	overTCP   = "iSCSI/TCP"
	rawStream = "TCP stream"
)

const (
	classMemory = "memory, CRC on" // a volume with ack=memory; digests on TCP, MPA CRCs on iSER
	classStream = "-"              // a bare stream has neither a volume nor a CRC
)

// memoryBytes is the size of the volume in memory: it fits in the read cache.
const memoryBytes = 64 << 20

// transportLoads are measured over both transports.
func transportLoads() []load {
	var all []load
	for _, l := range []load{{"4 KiB random", "", 4 << 10, 1}, {"4 KiB random", "", 4 << 10, 32}, {"256 KiB sequential", "", 256 << 10, 8}} {
		read, write := l, l
		read.name, write.name = l.name+" read", l.name+" write"
		read.pattern, write.pattern = bench.RandRead, bench.RandWrite
		if l.block > 4<<10 {
			read.pattern, write.pattern = bench.Read, bench.Write
		}
		all = append(all, read, write)
	}
	return all
}

// transports compares iSER with iSCSI over TCP: the same initiator against the same target, in turn, and a bare TCP
// connection that moves as much.
type transports struct {
	h       *harness
	stream  *bareStream
	gateway *gateway
	volume  *target
	ours    *unix.CPUSet // the initiator's processors; nil: there is only one, which it shares with the targets
}

// helper is this program in another role, in a process of its own that ends with its standard input.
type helper struct {
	process *process
	stdin   io.WriteCloser
}

func (h *harness) newHelper(name, arg string, into any) (*helper, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self, arg)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = os.Stderr
	p, err := h.launcher.start(name, h.dir, cmd)
	if err != nil {
		return nil, err
	}
	if err := json.NewDecoder(bufio.NewReader(stdout)).Decode(into); err != nil {
		p.kill()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return &helper{p, stdin}, nil
}

// close ends the process in good order.
func (p *helper) close() error {
	_ = p.stdin.Close()
	timer := time.AfterFunc(stopPatience, func() { _ = p.process.cmd.Process.Kill() })
	defer timer.Stop()
	<-p.process.done
	if p.process.err != nil {
		return fmt.Errorf("%s: %w", p.process.name, p.process.err)
	}
	return nil
}

// newTransports starts the gateway and the stream's far end on half of the processors. Left to the
// scheduler, the two ends of one transport sometimes share a processor while those of the other do
// not, which gives ratios from 0.5 to 3 at depth 1.
func (h *harness) newTransports(ctx context.Context) (_ *transports, err error) {
	t := &transports{h: h}
	defer func() {
		if err != nil {
			err = errors.Join(err, t.close())
		}
	}()
	theirs, ours, split, err := halves()
	if err != nil {
		return nil, err
	}
	if split {
		if err := h.launcher.on(&theirs); err != nil {
			return nil, err
		}
		all := theirs
		for cpu := range len(ours) * 64 {
			if ours.IsSet(cpu) {
				all.Set(cpu)
			}
		}
		defer func() { err = errors.Join(err, h.launcher.on(&all)) }()
		t.ours = &ours
	}
	if t.stream, err = h.newBareStream(""); err != nil {
		return nil, err
	}
	h.say("preparing: a journal of %d MiB is written once", h.o.Journal>>20)
	if t.gateway, err = h.newGateway(ctx, "isergate-transports", "", h.o.Journal, "", nil); err != nil {
		return nil, err
	}
	if t.volume, err = t.gateway.create(ctx, "memory", memoryBytes, "memory", h.o.Journal*3/4); err != nil {
		return nil, err
	}
	if err := h.fill(ctx, t.volume, memoryBytes); err != nil {
		return nil, err
	}
	if err := t.gateway.prepared(ctx); err != nil {
		return nil, err
	}
	return t, syncFS(h.dir)
}

// close ends the stream's far end. The launcher ends the gateway.
func (t *transports) close() error {
	if t.stream == nil {
		return nil
	}
	return t.stream.close()
}

// leastTurn is how short a turn may be.
const leastTurn = 25 * time.Millisecond

// turns is how often iSER, iSCSI/TCP and the bare stream take turns under one load in each round: a machine that is slower for a while is
// then slower for all of them.
func (o *Options) turns() int {
	if o.Profile != "" {
		return 1 // a profile is of one of them
	}
	return int(max(1, min(9, o.Time/leastTurn)))
}

// contender is what takes turns under one load. turn puts the load on it for d.
type contender struct {
	id     ID
	turn   func(d time.Duration, seed uint64) (Sample, error)
	settle func() error // between turns, which it is not part of
}

// round measures everything once. What goes first changes from turn to turn.
func (t *transports) round(ctx context.Context, round int) (err error) {
	if t.ours != nil {
		free, err := keep(t.ours)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, free()) }()
	}
	for _, l := range transportLoads() {
		if err := t.compare(ctx, l, round); err != nil {
			return err
		}
	}
	return nil
}

// compare puts a load on both transports and the bare stream in turn.
func (t *transports) compare(ctx context.Context, l load, round int) (err error) {
	var all []contender
	for _, c := range []struct {
		name      string
		transport bench.Transport
	}{{overISER, bench.ISER}, {overTCP, bench.TCP}} {
		id := ID{Load: l.name, Depth: l.depth, Class: classMemory, Target: c.name}
		if !t.h.cases.MatchString(id.String()) {
			continue
		}
		session, err := newKept(ctx, t.gateway.portal, c.transport)
		if err != nil {
			return err
		}
		defer session.opened.Close()
		all = append(all, contender{
			id: id,
			turn: func(d time.Duration, seed uint64) (Sample, error) {
				return t.measure(ctx, session, id, l, d, seed, round)
			},
			settle: func() error {
				if !l.writes() {
					return nil
				}
				return errors.Join(t.volume.settle(ctx), syncFS(t.h.dir))
			},
		})
	}
	if id := (ID{Load: l.name, Depth: l.depth, Class: classStream, Target: rawStream}); t.h.cases.MatchString(id.String()) {
		all = append(all, contender{
			id:     id,
			turn:   func(d time.Duration, _ uint64) (Sample, error) { return measureStream(ctx, l, false, d, t.stream) },
			settle: func() error { return nil },
		})
	}
	if len(all) == 0 {
		return nil
	}
	if !l.writes() { // fills the read cache
		if err := t.h.pass(ctx, t.volume, bench.Read, memoryBytes); err != nil {
			return err
		}
	}
	n := t.h.o.turns()
	for turn := -1; turn < n; turn++ { // the first one warms up
		d := t.h.o.Time / time.Duration(n)
		if turn < 0 {
			d = t.h.o.Time / 4
		}
		for i := range all {
			c := all[i]
			if turn%2 != 0 {
				c = all[len(all)-1-i]
			}
			sample, err := c.turn(d, uint64(round*n+turn+2))
			if err == nil {
				err = c.settle()
			}
			if err != nil {
				return err
			}
			if turn >= 0 {
				t.h.report.add(c.id, sample)
			}
		}
	}
	for _, c := range all {
		t.h.tell(round, c.id, t.h.report.find(c.id).median(n))
	}
	return nil
}

// kept is a session that lives for several loads.
type kept struct {
	opened  *bench.Opened
	buffers [][]byte // all of the same size
	lent    int      // of buffers, to the load that is on
}

func newKept(ctx context.Context, portal string, transport bench.Transport) (*kept, error) {
	o := initiator.Options{Portal: portal, InitiatorName: initiatorName, TargetName: targetName}
	if err := bench.Carry(&o, transport, true); err != nil {
		return nil, err
	}
	opened, err := bench.OpenLUN(o, 0)(ctx)
	return &kept{opened: opened}, err
}

// open lends the session and its buffers to one load at a time.
func (k *kept) open(context.Context) (*bench.Opened, error) {
	k.lent = 0
	lent := *k.opened
	lent.Close = func() {}
	lent.Buffer = func(n int) ([]byte, error) {
		if k.lent == len(k.buffers) {
			b, err := k.opened.Buffer(n)
			if err != nil {
				return nil, err
			}
			k.buffers = append(k.buffers, b)
		}
		k.lent++
		return k.buffers[k.lent-1], nil
	}
	return &lent, nil
}

// measure puts a load on the volume over a session for d.
func (t *transports) measure(ctx context.Context, session *kept, id ID, l load, d time.Duration, seed uint64, round int) (_ Sample, err error) {
	var profile sync.WaitGroup
	var profileErr error
	profiled := t.h.o.Profile != "" && round == 0
	if profiled {
		name := profileName(l.name, l.depth, id.Class+"-"+id.Target)
		own, err := ownProfile(filepath.Join(t.h.o.Profile, name+".client"))
		if err != nil {
			return Sample{}, err
		}
		defer func() { err = errors.Join(err, own()) }()
		profile.Go(func() { profileErr = t.gateway.profile(ctx, name, d) })
	}
	allocations := func() (uint64, error) { return t.gateway.metric(ctx, "go_memstats_mallocs_total") }
	pid := t.gateway.process.cmd.Process.Pid
	asked, err := allocations()
	if err != nil {
		return Sample{}, err
	}
	allocated, err := allocations()
	if err != nil {
		return Sample{}, err
	}
	used, err := processCPU(pid)
	if err != nil {
		return Sample{}, err
	}
	r, err := t.h.bench(ctx, &target{name: id.String(), open: session.open},
		bench.Options{Pattern: l.pattern, BlockSize: l.block, Depth: l.depth, Size: memoryBytes, Seed: seed, Duration: d})
	if err != nil {
		return Sample{}, err
	}
	usedAfter, err := processCPU(pid)
	if err != nil {
		return Sample{}, err
	}
	after, err := allocations()
	if err != nil {
		return Sample{}, err
	}
	profile.Wait()
	if profileErr != nil {
		return Sample{}, profileErr
	}
	s := benchSample(r, usedAfter-used)
	if r.Operations > 0 && !profiled {
		// The first two counts differ by what it costs to ask.
		s.AllocsPerOp = max(0, float64(after-allocated)-float64(allocated-asked)) / float64(r.Operations)
		s.ClientAllocsPerOp = float64(r.Allocations) / float64(r.Operations)
	}
	return s, nil
}

// ownProfile records what gateway.profile records, of this process, until stop is called.
func ownProfile(name string) (stop func() error, err error) {
	allocations := func(suffix string) error {
		f, err := os.Create(name + suffix)
		if err != nil {
			return err
		}
		runtime.GC() // the profile is as of the last collection
		return errors.Join(pprof.Lookup("allocs").WriteTo(f, 0), f.Close())
	}
	if err := allocations(".before"); err != nil {
		return nil, err
	}
	f, err := os.Create(name + ".cpu")
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return errors.Join(f.Close(), allocations(".after"))
	}, nil
}

// processCPU returns the CPU time of a process without its children, to the nanosecond (clock_getcpuclockid(3)).
func processCPU(pid int) (time.Duration, error) {
	const sched = 2
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|sched), &ts); err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}
