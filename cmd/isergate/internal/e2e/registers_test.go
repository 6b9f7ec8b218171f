package e2e

import (
	"cmp"
	"context"
	bigendian "encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// Registers are logical blocks that several initiators read, write, and compare and write at the same time. None of them repeats a write: what one did whose answer is missing is unknown. Whether there is an
// order of all operations in which each takes effect between its command and its answer is for porcupine to say.

type registerOp uint8

const (
	registerRead registerOp = iota
	registerWrite
	registerSwap // COMPARE AND WRITE
)

func (o registerOp) String() string { return [...]string{"read", "write", "compare and write"}[o] }

// registerInput is a command.
type registerInput struct {
	op         registerOp
	register   uint64
	old, value uint64
}

// registerOutput is its answer.
type registerOutput struct {
	unknown bool
	value   uint64 // that was read
	differs bool   // miscompare
	excused bool   // it may be for a value that is not among the operations
}

// registerModel is what a block of a disk does. It holds the value that before says in the beginning.
func registerModel(before []uint64) porcupine.Model {
	var m porcupine.Model
	m.Partition = func(all []porcupine.Operation) [][]porcupine.Operation {
		parts := make([][]porcupine.Operation, len(before))
		for i := range parts { // a first operation says what was there
			parts[i] = append(parts[i], porcupine.Operation{Input: registerInput{register: uint64(i)}, Output: registerOutput{value: before[i]}, Call: -2, Return: -1})
		}
		for _, o := range all {
			i := o.Input.(registerInput).register
			parts[i] = append(parts[i], o)
		}
		return parts
	}
	m.Init = func() any { return uint64(math.MaxUint64) }
	m.Step = func(state, input, output any) (bool, any) {
		s, in, out := state.(uint64), input.(registerInput), output.(registerOutput)
		switch {
		case in.op == registerWrite:
			return true, in.value
		case in.op == registerSwap && s == in.old && out.differs:
			return out.excused, s
		case in.op == registerSwap && s == in.old:
			return true, in.value
		case in.op == registerSwap:
			return out.unknown || out.differs, s
		case s == math.MaxUint64:
			return true, out.value
		}
		return out.value == s, s
	}
	m.DescribeOperation = func(input, output any) string {
		in, out := input.(registerInput), output.(registerOutput)
		return fmt.Sprintf("%v %d, %d: %+v", in.op, in.old, in.value, out)
	}
	return m
}

// seen leaves out writes of unknown outcome whose value nobody saw: porcupine need not try where each of them might have happened. Only a miscompare can be due to one.
func seen(all []porcupine.Operation) []porcupine.Operation {
	values, left := map[uint64]bool{}, map[uint64]bool{} // no value is written twice
	for _, o := range all {
		in, out := o.Input.(registerInput), o.Output.(registerOutput)
		switch {
		case in.op == registerRead:
			values[out.value] = true
		case in.op == registerSwap && !out.differs:
			values[in.old] = true
		}
	}
	var kept []porcupine.Operation
	for _, o := range all {
		if in := o.Input.(registerInput); o.Output.(registerOutput).unknown && !values[in.value] {
			left[in.register] = true
		} else {
			kept = append(kept, o)
		}
	}
	for i := range kept {
		if out := kept[i].Output.(registerOutput); out.differs {
			out.excused = left[kept[i].Input.(registerInput).register]
			kept[i].Output = out
		}
	}
	return kept
}

// registers is a volume whose blocks are used so.
type registers struct {
	*nodes
	lun     uint16
	seed    uint64
	values  uint64 // none is written twice
	before  []uint64
	known   int
	unknown int
}

const (
	registerCount   = 6
	registerClients = 6
)

// newRegisters makes a volume beside the one that the oracle writes to.
func (c *nodes) newRegisters(rng *rand.Rand) *registers {
	c.t.Helper()
	c.living().run("volume", "create", "registers", "--size", "1MiB", "--target", crashTarget)
	c.inSync("registers", len(c.all))
	return &registers{nodes: c, lun: 1, seed: rng.Uint64(), before: make([]uint64, registerCount)}
}

// during uses the registers while f runs, and fails the test if the answers contradict each other.
func (r *registers) during(f func()) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Minute)
	defer cancel()
	began := time.Now()
	ended := make(chan struct{})
	var (
		wg   sync.WaitGroup
		mu   sync.Mutex // guards all
		all  []porcupine.Operation
		errs = make(chan error, registerClients)
	)
	for i := range registerClients {
		base := r.values + uint64(i+1)<<32
		rng := rand.New(rand.NewPCG(r.seed, base))
		wg.Go(func() {
			mine, err := r.client(ctx, i, base, rng, began, ended)
			mu.Lock()
			defer mu.Unlock()
			all = append(all, mine...)
			errs <- err
		})
	}
	f()
	close(ended)
	wg.Wait()
	close(errs)
	for err := range errs {
		if err != nil {
			r.t.Fatalf("registers: %v", err)
		}
	}
	r.values += (registerClients + 1) << 32
	model := registerModel(r.before)
	for i, part := range model.Partition(seen(all)) {
		if result := porcupine.CheckOperationsTimeout(model, part, time.Minute); result != porcupine.Ok {
			slices.SortFunc(part, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
			var text strings.Builder
			for _, o := range part {
				fmt.Fprintf(&text, "%12v %12v  %d  %s\n", time.Duration(o.Call), time.Duration(o.Return), o.ClientId, model.DescribeOperation(o.Input, o.Output))
			}
			r.t.Fatalf("what was done to register %d is %s:\n%s", i, result, &text)
		}
	}
	for _, o := range all {
		if o.Output.(registerOutput).unknown {
			r.unknown++
		} else {
			r.known++
		}
	}
	r.settle(ctx)
}

// settle reads what the next time begins with. Everything that is unknown has happened by now, or never will.
func (r *registers) settle(ctx context.Context) {
	r.t.Helper()
	for client := range registerClients { // a login ends what is left of an older session
		m, err := r.dial(ctx, client)
		if err != nil {
			r.t.Fatal(err)
		}
		defer m.Close()
		for _, g := range r.servers() {
			if byAnyNode(client) {
				r.replaceSession(ctx, client, g)
			}
		}
		if client < registerClients-1 {
			continue
		}
		block := make([]byte, m.BlockSize)
		for i := range r.before {
			if err := m.Read(ctx, uint64(i), block); err != nil {
				r.t.Fatal(err)
			}
			r.before[i] = bigendian.BigEndian.Uint64(block)
		}
	}
}

// registerUnit is what a client works with. It repeats nothing of which the outcome is unknown.
type registerUnit interface {
	Read(ctx context.Context, lba uint64, p []byte) error
	Write(ctx context.Context, lba uint64, p []byte, fua bool) error
	CompareAndWrite(ctx context.Context, lba uint64, compare, write []byte) error
}

// byAnyNode reports whether a client uses any node, which forwards its commands to the one that serves the volume.
func byAnyNode(client int) bool { return client%2 == 1 }

// once is a path that repeats no command.
type once struct {
	s   *initiator.Session
	lun uint16
}

func (o once) do(ctx context.Context, op byte, lba uint64, out, in []byte) error {
	cdb := make([]byte, 16)
	cdb[0], cdb[13] = op, 1
	bigendian.BigEndian.PutUint64(cdb[2:], lba)
	r, err := o.s.Execute(ctx, o.lun, cdb, out, in)
	if err != nil {
		return err
	}
	return r.Err()
}

func (o once) Read(ctx context.Context, lba uint64, p []byte) error {
	return o.do(ctx, 0x88, lba, nil, p)
}

func (o once) Write(ctx context.Context, lba uint64, p []byte, _ bool) error {
	return o.do(ctx, 0x8A, lba, p, nil)
}

func (o once) CompareAndWrite(ctx context.Context, lba uint64, compare, write []byte) error {
	return o.do(ctx, 0x89, lba, slices.Concat(compare, write), nil)
}

// by opens the volume as one of the initiators over one node alone.
func (r *registers) by(ctx context.Context, i int, g *gatewayProcess) (once, error) {
	s, err := initiator.Dial(ctx, initiator.Options{
		Portal: g.portal, InitiatorName: fmt.Sprintf("iqn.2026-11.io.isergate:register-%d", i), TargetName: crashTarget, ISID: [6]byte{0x80, 0, 0, 2, 0, byte(i)}, PingInterval: 2 * time.Second,
	})
	return once{s, r.lun}, err
}

// replaceSession logs in to one node. A node that was cut off refuses that until it has a quorum again.
func (r *registers) replaceSession(ctx context.Context, i int, g *gatewayProcess) {
	r.t.Helper()
	var single once
	var err error
	poll(time.Minute, func() bool {
		single, err = r.by(ctx, i, g)
		refused, ok := errors.AsType[*initiator.LoginError](err)
		return !ok || refused.Status != pdu.LoginServiceUnavailable
	})
	if err != nil {
		r.t.Fatal(err)
	}
	single.s.Kill()
}

// dial opens the volume as one of the initiators: each is the same initiator port every time.
func (r *registers) dial(ctx context.Context, i int) (*initiator.Multipath, error) {
	var portals []string
	for _, g := range r.servers() {
		portals = append(portals, g.portal)
	}
	o := initiator.Options{Portal: portals[0], InitiatorName: fmt.Sprintf("iqn.2026-11.io.isergate:register-%d", i), TargetName: crashTarget}
	o.ISID = [6]byte{0x80, 0, 0, 1, 0, byte(i)}
	return initiator.DialMultipath(ctx, o, r.lun, portals[1:]...)
}

// client does one operation after the other until ended is closed.
func (r *registers) client(ctx context.Context, i int, value uint64, rng *rand.Rand, began time.Time, ended <-chan struct{}) (all []porcupine.Operation, err error) {
	m, err := r.dial(ctx, i)
	if err != nil {
		return nil, err
	}
	defer m.Close()
	var single once
	open := func() (registerUnit, error) {
		if !byAnyNode(i) {
			return once{m.Session(), r.lun}, nil
		}
		if single.s != nil {
			single.s.Kill()
		}
		var err error
		servers := r.servers()
		single, err = r.by(ctx, i, servers[rng.IntN(len(servers))])
		return single, err
	}
	defer func() {
		if single.s != nil {
			single.s.Kill()
		}
	}()
	unit, err := open()
	seen := make([]uint64, len(r.before))
	block, old := make([]byte, m.BlockSize), make([]byte, m.BlockSize)
	for {
		select {
		case <-ended:
			return all, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Duration(rng.IntN(10)) * time.Millisecond): // what matters is that they meet, not how many there are
		}
		if err != nil { // the unit is elsewhere now, or will be
			if err := m.TestUnitReady(ctx); err != nil {
				return nil, err
			}
			if unit, err = open(); err != nil {
				continue
			}
		}
		in := registerInput{op: registerOp(rng.IntN(3)), register: rng.Uint64N(uint64(len(r.before)))}
		var out registerOutput
		call := time.Since(began)
		switch in.op {
		case registerRead:
			if err = unit.Read(ctx, in.register, block); err == nil {
				out.value = bigendian.BigEndian.Uint64(block)
				seen[in.register] = out.value
			}
		case registerWrite:
			value++
			in.value = value
			fillRegister(block, value)
			err = unit.Write(ctx, in.register, block, false)
		case registerSwap:
			value++
			in.old, in.value = seen[in.register], value
			fillRegister(old, in.old)
			fillRegister(block, value)
			if err = unit.CompareAndWrite(ctx, in.register, old, block); errors.Is(err, initiator.ErrMiscompare) {
				out.differs, err = true, nil
			}
		}
		done := time.Since(began)
		if err != nil {
			if notAccepted(err) {
				err = nil
				continue // its value is never written again, so a read of it fails the check
			}
			if in.op == registerRead {
				continue
			}
			out.unknown, done = true, math.MaxInt64 // also of NOT READY: what was on its way when the volume moved may be there
		}
		all = append(all, porcupine.Operation{ClientId: i, Input: in, Call: int64(call), Output: out, Return: int64(done)})
	}
}

// notAccepted reports whether a command ended with a status that promises that it had no effect.
func notAccepted(err error) bool {
	s, ok := errors.AsType[*initiator.StatusError](err)
	return ok && (s.Status == initiator.Busy || s.Status == initiator.TaskSetFull || s.Sense.Key == initiator.KeyUnitAttention)
}

// fillRegister makes the block that holds a value.
func fillRegister(block []byte, value uint64) {
	for i := 0; i < len(block); i += 8 {
		bigendian.BigEndian.PutUint64(block[i:], value)
	}
}

// What porcupine is asked with finds the faults that it is for.
func TestRegisterModel(t *testing.T) {
	before := []uint64{7}
	read := func(v uint64, from, to int64) porcupine.Operation {
		return porcupine.Operation{Input: registerInput{}, Output: registerOutput{value: v}, Call: from, Return: to}
	}
	write := func(v uint64, from, to int64) porcupine.Operation {
		return porcupine.Operation{Input: registerInput{op: registerWrite, value: v}, Output: registerOutput{unknown: to == math.MaxInt64}, Call: from, Return: to}
	}
	swap := func(old, v uint64, differs bool, from, to int64) porcupine.Operation {
		return porcupine.Operation{Input: registerInput{op: registerSwap, old: old, value: v}, Output: registerOutput{differs: differs}, Call: from, Return: to}
	}
	for _, c := range []struct {
		name string
		ops  []porcupine.Operation
		ok   bool
	}{
		{"what was there", []porcupine.Operation{read(7, 0, 1)}, true},
		{"nothing was there", []porcupine.Operation{read(0, 0, 1)}, false},
		{"a write that was answered BUSY", []porcupine.Operation{read(7, 0, 1), read(8, 2, 3)}, false},
		{"a stale read", []porcupine.Operation{write(8, 0, 1), read(7, 2, 3)}, false},
		{"a read during a write", []porcupine.Operation{write(8, 0, 3), read(7, 1, 2)}, true},
		{"a write that takes effect late", []porcupine.Operation{write(8, 0, math.MaxInt64), read(7, 1, 2), read(8, 3, 4)}, true},
		{"a write that takes effect twice", []porcupine.Operation{write(8, 0, math.MaxInt64), read(8, 1, 2), write(9, 3, 4), read(8, 5, 6)}, false},
		{"a miscompare without a reason", []porcupine.Operation{swap(7, 8, true, 0, 1)}, false},
		{"a miscompare for a write that nobody saw", []porcupine.Operation{write(9, 0, math.MaxInt64), swap(7, 8, true, 1, 2), swap(9, 10, true, 3, 4)}, true},
		{"two that swap the same", []porcupine.Operation{swap(7, 8, false, 0, 3), swap(7, 9, false, 1, 2)}, false},
		{"one that swaps first", []porcupine.Operation{swap(7, 8, false, 0, 3), swap(7, 9, true, 1, 2)}, true},
	} {
		if got := porcupine.CheckOperations(registerModel(before), seen(c.ops)); got != c.ok {
			t.Errorf("%s: %v, want %v", c.name, got, c.ok)
		}
	}
}
