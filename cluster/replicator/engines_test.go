package replicator

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

var _ Replica = (*cache.Replica)(nil)

// machine is a node with a real engine: its disk loses power.
type machine struct {
	*node
	power  *power
	engine *cache.Engine
	served sync.Map // of volumes by identity
}

// power is what a machine keeps on disk, for as long as it runs. After that nothing changes any more.
type power struct {
	disk  *vfs.Mem
	store *homemap.Mem
	gate  sync.RWMutex // held for reading by each operation
	off   bool         // guarded by gate
}

var errPower = errors.New("power is off")

func (p *power) do(_ string, f func() error) error {
	p.gate.RLock()
	defer p.gate.RUnlock()
	if p.off {
		return errPower
	}
	return f()
}

// cut returns what is there afterwards.
func (p *power) cut(rng *rand.Rand) *power {
	p.gate.Lock()
	defer p.gate.Unlock()
	p.off = true
	return &power{disk: p.disk.CrashClone(rng, vfs.CrashOptions{}), store: p.store.CrashClone()}
}

type mapStore struct {
	*homemap.Mem
	p *power
}

func (m mapStore) Apply(id uuid.UUID, b *homemap.Batch) error {
	return m.p.do("apply", func() error { return m.Mem.Apply(id, b) })
}
func (m mapStore) Drop(id uuid.UUID) error {
	return m.p.do("drop", func() error { return m.Mem.Drop(id) })
}

// fleet is some machines that hold volumes together.
type fleet struct {
	*world
	machines []*machine
	bucket   *objectstore.Mem
	files    []*file
	tune     []func(*cache.Options)
}

// file is a volume with one client, which knows what it wrote.
type file struct {
	f       *fleet
	config  cache.VolumeConfig
	blocks  [][]uint64 // stamps that each block may have; the last one was written last
	written int
	read    int
}

const fileBlocks = 256

func newFleet(t *testing.T, mode timing, nodes, volumes int, tune ...func(*cache.Options)) *fleet {
	f := &fleet{world: newWorld(t, mode, nodes, 0, testProtocol), bucket: objectstore.NewMem(), tune: tune}
	for _, n := range f.nodes {
		m := &machine{node: n, power: &power{disk: vfs.NewMem(), store: homemap.NewMem()}}
		f.machines = append(f.machines, m)
		m.boot(f)
	}
	t.Cleanup(func() {
		for _, m := range f.machines {
			if m.engine != nil {
				m.halt(nil)
			}
		}
	})
	for i := range volumes {
		v := &file{f: f, blocks: make([][]uint64, fileBlocks)}
		v.config = cache.VolumeConfig{ID: uuid.New(), Name: fmt.Sprint("v", i), SizeBytes: fileBlocks * 4096, BlockSize: 4096, Policy: cache.ClusterPolicy, Bucket: f.bucket}
		for b := range v.blocks {
			v.blocks[b] = []uint64{0}
		}
		f.files = append(f.files, v)
		var places []uuid.UUID
		for k := range nodes {
			places = append(places, f.peers[(i+k)%nodes].ID)
		}
		f.council.update(func(s *meta.State) {
			meta.Put(&s.Volumes, &meta.Volume{ID: v.config.ID, Name: v.config.Name, Policy: v.config.Policy, FirstEpoch: 1, Placement: places})
		})
		for _, m := range f.machines {
			m.open(v)
		}
	}
	return f
}

// boot starts the engine, and has the cluster know its journal.
func (m *machine) boot(f *fleet) {
	level := slog.LevelError + 1
	if testtier.Verbose() {
		level = slog.LevelWarn
	}
	options := cache.Options{
		Dir: "/cache", FS: vfs.Through(m.power.disk, m.power.do), HomeStore: mapStore{m.power.store, m.power}, Node: m.seat.id,
		SegmentBytes: 1 << 20, JournalBytes: 8 << 20, ArenaBytes: 8 << 20, MapMemoryBytes: 1 << 20,
		ReadCacheBytes: 2 << 20, ReadCacheMemoryBytes: 4 << 20, DirtyBudget: 4 << 20,
		MaxObjectBytes: 64 << 10, MaxObjectAge: 20 * time.Millisecond, DestageParallel: 2, CheckpointObjects: 5,
		FormatLevel: 5, Collection: cache.CollectionOptions{Grace: cache.NoGrace, Idle: 200 * time.Millisecond, MinBytes: 1},
		UnmetAfter: 5 * time.Second, CommandWait: 10 * time.Second,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("node", m.i),
	}
	for _, tune := range f.tune {
		tune(&options)
	}
	e, err := cache.Open(context.Background(), options)
	if err != nil {
		f.Fatal(err)
	}
	m.engine = e
	headers, err := m.endpoint.Open(HeadersProtocol)
	if err != nil {
		f.Fatal(err)
	}
	m.r.ShareHeaders(headers)
	j := e.JournalIncarnation()
	m.seat.journal.Store(&j)
	m.seat.renew()
	for _, v := range f.files {
		m.open(v)
	}
}

func (m *machine) open(v *file) {
	opened, err := m.engine.Replicate(context.Background(), v.config, func(r *cache.Replica, held cache.Held) cache.Replicator {
		return m.r.Open(v.config.ID, r, held)
	})
	if err != nil {
		v.f.Fatalf("node %d: %v", m.i, err)
	}
	m.served.Store(v.config.ID, opened)
}

// halt ends the process; rng cuts the power, nil stops it in order.
func (m *machine) halt(rng *rand.Rand) {
	next := m.power
	if rng != nil {
		next = m.power.cut(rng)
	}
	m.served.Clear()
	m.seat.cut.Store(true)
	m.r.Close()
	m.endpoint.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := m.engine.Close(ctx); err != nil && rng == nil {
		m.w.Errorf("node %d does not stop in order: %v", m.i, err)
	}
	m.power, m.engine = next, nil
}

func (m *machine) restart(f *fleet) {
	m.node.start()
	m.boot(f)
}

// cutOff isolates a machine; nil: none.
func (f *fleet) cutOff(m *machine) {
	f.mu.Lock()
	f.cut = -1
	if m != nil {
		f.cut = m.i
	}
	f.mu.Unlock()
	for _, x := range f.machines {
		if x.engine != nil {
			x.seat.cut.Store(x == m)
		}
	}
	if m != nil {
		f.breakConns(func(from, to int) bool { return from == m.i || to == m.i })
	}
}

// elsewhere are errors of a node that does not serve the volume, or does not live any more.
var elsewhere = []error{cache.ErrStandby, cache.ErrOpening, cache.ErrClosed, cache.ErrJournal, cache.ErrBusy, errPower}

// anywhere calls do with the volume at one node after the other, until one does not stand by.
func (v *file) anywhere(do func(*cache.Volume) error) error {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(time.Millisecond) {
		for _, m := range v.f.machines {
			x, ok := m.served.Load(v.config.ID)
			if !ok {
				continue
			}
			if err := do(x.(*cache.Volume)); err == nil || !slices.ContainsFunc(elsewhere, func(e error) bool { return errors.Is(err, e) }) {
				return err
			}
		}
	}
	return errors.New("no node serves the volume")
}

func fill(stamp uint64, bufs [][]byte) {
	for _, b := range bufs {
		for i := 0; i < len(b); i += 8 {
			binary.LittleEndian.PutUint64(b[i:], stamp)
		}
	}
}

// write writes one block somewhere; an attempt that fails may take effect or not.
func (v *file) write(rng *rand.Rand) error { return v.writeBlock(rng, rng.IntN(fileBlocks)) }

func (v *file) writeBlock(rng *rand.Rand, block int) error {
	return v.anywhere(func(x *cache.Volume) error {
		l, err := x.Reserve(context.Background(), int64(block)*4096, 4096)
		if err != nil {
			return err
		}
		stamp := rng.Uint64() | 1
		fill(stamp, l.Buffers())
		v.blocks[block] = append(v.blocks[block], stamp)
		if ready := make(chan bool, 1); block%2 == 1 {
			if batch, submitted, err := l.Submit(false, func(reached bool) { ready <- reached }); err != nil {
				return err
			} else if submitted {
				batch.Start()
				<-ready
			}
		}
		if err := l.Commit(context.Background(), false); err != nil {
			return err
		}
		v.blocks[block] = []uint64{stamp}
		v.written++
		return nil
	})
}

// check reads a block, and settles what it holds.
func (v *file) check(block int) error {
	return v.anywhere(func(x *cache.Volume) error {
		b, err := x.Read(context.Background(), int64(block)*4096, 4096)
		if err != nil {
			return err
		}
		defer b.Release()
		got := bytes.Join(b.Buffers(), nil)
		stamp := binary.LittleEndian.Uint64(got)
		for i := 0; i < len(got); i += 8 {
			if binary.LittleEndian.Uint64(got[i:]) != stamp {
				v.f.Errorf("volume %s: block %d is torn", v.config.Name, block)
				return nil
			}
		}
		for _, may := range v.blocks[block] {
			if may == stamp {
				v.blocks[block] = []uint64{stamp}
				v.read++
				return nil
			}
		}
		v.f.Errorf("volume %s: block %d has stamp %x, and may have %x", v.config.Name, block, stamp, v.blocks[block])
		return nil
	})
}

// complete: every volume is on all machines, in sync.
func (f *fleet) complete() bool {
	s := f.council.state()
	for _, v := range f.files {
		if c := s.Configuration(v.config.ID); len(c.InSync) != len(f.machines) || len(c.Replicas) != len(f.machines) {
			return false
		}
	}
	return true
}

// explain says how everybody is.
func (f *fleet) explain() {
	for _, v := range f.files {
		f.Logf("volume %s: %+v", v.config.Name, f.council.state().Configuration(v.config.ID))
		for _, m := range f.machines {
			x, ok := m.served.Load(v.config.ID)
			if !ok {
				continue
			}
			r := m.r.volume(v.config.ID)
			r.mu.Lock()
			f.Logf("  node %d (%v): %+v\n    %+v\n    %+v", m.i, m.seat.id, x.(*cache.Volume).Status().Watermarks, r.node.Progress(), *r.node)
			r.mu.Unlock()
		}
	}
}

// TestEngines has real engines hold volumes together, whose nodes lose power, restart in order, lose their disks and are cut off. What was acknowledged is there, whoever serves the
// volume; what a read has returned stays.
func TestEngines(t *testing.T) { withFaults(t, testEngines) }

func testEngines(t *testing.T, mode timing) {
	seed := uint64(1)
	if s := os.Getenv("ISERGATE_SEED"); s != "" {
		seed, _ = strconv.ParseUint(s, 10, 64)
	}
	t.Logf("ISERGATE_SEED=%d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	steps := 6
	if testtier.Long.On() {
		steps = 300
	}
	f := newFleet(t, mode, 3, 2)
	f.until("all nodes are in sync", f.complete)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	var done [2]chan struct{}
	for i, v := range f.files {
		done[i] = make(chan struct{}, 1)
		rng := rand.New(rand.NewPCG(seed, uint64(i+1)))
		clients.Go(func() {
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				default:
				}
				err := v.write(rng)
				if err == nil && rng.IntN(3) == 0 {
					err = v.check(rng.IntN(fileBlocks))
				}
				if err != nil {
					t.Errorf("volume %s: %v", v.config.Name, err)
					return
				}
				if n%20 == 0 {
					select {
					case done[i] <- struct{}{}:
					default:
					}
				}
			}
		})
	}
	progress := func() { // at least twenty writes to each volume from now on
		for range 2 {
			for i := range f.files {
				select {
				case <-done[i]:
				case <-time.After(patience):
					f.explain()
					t.Error("writes do not go on")
					return
				}
			}
		}
	}
	for step := 0; step < steps && !t.Failed(); step++ {
		m := f.machines[rng.IntN(3)]
		switch x := rng.IntN(10); {
		case x < 2:
			f.cutOff(m)
			progress()
			f.cutOff(nil)
		case x < 4:
			f.breakConns(func(from, to int) bool { return from == m.i || to == m.i })
		case x < 6:
			m.halt(nil)
			progress()
			m.restart(f)
		case x < 9:
			m.halt(rng)
			if rng.IntN(2) == 0 {
				progress()
			}
			m.restart(f)
		default:
			f.until("all nodes are in sync", f.complete)
			m.halt(rng)
			m.power = &power{disk: vfs.NewMem(), store: homemap.NewMem()}
			progress()
			m.restart(f)
		}
		progress()
	}
	close(stop)
	clients.Wait()
	if t.Failed() {
		return
	}
	f.until("all nodes are in sync", f.complete)
	for i := range f.machines { // each has everything
		for _, v := range f.files {
			f.until("a volume is handed over", func() bool { return f.council.handOver(v.config.ID, f.machines[i].seat.id) })
			for block := range v.blocks {
				if err := v.check(block); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for _, v := range f.files {
		t.Logf("volume %s: %d writes acknowledged, %d reads compared, epoch %d", v.config.Name, v.written, v.read, f.council.state().Configuration(v.config.ID).Epoch)
	}
}

// TestLineageFromBucket has a node take over that has got the volume from the bucket, and never saw the records by which its owners began: it goes on in the newest generation.
func TestLineageFromBucket(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 0))
		f := newFleet(t, simulated, 3, 1)
		v := f.files[0]
		local := cache.Policy{Ack: cache.Local, Flush: cache.Quorum}
		for _, m := range f.machines {
			x, _ := m.served.Load(v.config.ID)
			if err := x.(*cache.Volume).SetPolicy(local, 0, false); err != nil {
				t.Fatal(err)
			}
		}
		v.config.Policy = local
		owner := func() *machine {
			c := f.council.state().Configuration(v.config.ID)
			return f.machines[slices.IndexFunc(f.machines, func(m *machine) bool { return m.seat.id == c.Owner })]
		}
		// served writes, waits until the bucket has it, and returns the generation.
		served := func() (generation uint64) {
			t.Helper()
			if err := v.write(rng); err != nil {
				t.Fatal(err)
			}
			err := v.anywhere(func(x *cache.Volume) error {
				generation = x.Status().Generation
				return x.Wait(context.Background(), cache.Object)
			})
			if err != nil {
				t.Fatal(err)
			}
			return generation
		}
		f.until("all nodes are in sync", f.complete)
		served()
		first := owner()
		first.halt(rng)
		if g := served(); g != 2 {
			t.Fatalf("generation %d after another node has taken over", g)
		}
		first.power = &power{disk: vfs.NewMem(), store: homemap.NewMem()}
		first.restart(f)
		f.until("all nodes are in sync", f.complete)
		f.until("the volume is handed over", func() bool { return f.council.handOver(v.config.ID, first.seat.id) })
		if g := served(); g != 2 || owner() != first { // it was given all that was acknowledged
			t.Errorf("generation %d at node %d", g, owner().i)
		}
	})
}

// TestCloseWhileTheDiskStalls: a volume can be closed, and a node can stop to take part, although the disk does not answer whoever commits their records.
func TestCloseWhileTheDiskStalls(t *testing.T) {
	f := newFleet(t, longLeases, 3, 1)
	f.until("all nodes are in sync", f.complete)
	v, rng := f.files[0], rand.New(rand.NewPCG(1, 0))
	for range 50 { // until each comes alone
		if err := v.write(rng); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	i := slices.IndexFunc(f.machines, func(m *machine) bool { return f.council.state().Configuration(v.config.ID).Owner != m.seat.id })
	m := f.machines[i]
	m.power.gate.Lock()
	wrote, closed := make(chan error, 1), make(chan struct{})
	go func() { wrote <- v.write(rng) }()
	time.Sleep(200 * time.Millisecond)
	go func() {
		defer close(closed)
		m.r.volume(v.config.ID).Close()
		_ = m.r.Stop()
	}()
	select {
	case <-closed:
	case <-time.After(patience):
		t.Error("Close waits for the disk")
	}
	m.power.gate.Unlock()
	<-closed
	if err := <-wrote; err != nil {
		t.Error(err)
	}
}
