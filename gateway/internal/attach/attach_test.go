package attach

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/iser/scsi"
)

const target = "iqn.2026-11.com.example:t"

var x, y, z = uuid.UUID{1}, uuid.UUID{2}, uuid.UUID{3}

// site is a catalogue with three volumes and one target. x is at LUN 0.
type site struct {
	catalog.Store
	t *testing.T

	mu   sync.Mutex
	down error // fails updates
}

func newSite(t *testing.T, level uint8) *site {
	store, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	s := &site{Store: store, t: t}
	s.change(func(c *catalog.State) {
		c.Level, c.Targets = level, []catalog.Target{{Name: target, LUNs: []catalog.LUN{{Volume: x}}}}
		for i, id := range []uuid.UUID{x, y, z} {
			c.Volumes = append(c.Volumes, catalog.Volume{ID: id, Name: "xyz"[i : i+1], SizeBytes: 1 << 20, BlockSize: 512, Policy: cache.DefaultPolicy, Bucket: "b"})
		}
	})
	return s
}

func (s *site) Update(change func(*catalog.State) error) (catalog.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down != nil {
		return s.State(), s.down
	}
	return s.Store.Update(change)
}

func (s *site) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = err
}

func (s *site) change(f func(*catalog.State), nodes ...*Tracker) {
	state, err := s.Update(func(c *catalog.State) error { f(c); return nil })
	if err != nil {
		s.t.Fatal(err)
	}
	for _, n := range nodes {
		n.Reconcile(&state)
	}
}

func (s *site) remap(disk uuid.UUID, nodes ...*Tracker) {
	s.change(func(c *catalog.State) { c.Targets[0].LUNs = nil }, nodes...)
	s.change(func(c *catalog.State) { c.Targets[0].LUNs = []catalog.LUN{{Volume: disk}} }, nodes...)
}

// node starts a node that remembers nothing.
func (s *site) node() *Tracker {
	n := New(s, func(string, string, uuid.UUID, string) {})
	state := s.State()
	n.Reconcile(&state)
	return n
}

func linux(session byte) scsi.Nexus {
	return scsi.Nexus{InitiatorName: "linux", ISID: [6]byte{0, 0x02, 0x3D, 0, 0, session}}
}
func qemu(name string, connection byte) scsi.Nexus {
	return scsi.Nexus{InitiatorName: name, ISID: [6]byte{0x80, 1, 2, connection}}
}
func ipxe(connection byte) scsi.Nexus {
	return scsi.Nexus{InitiatorName: "ipxe", ISID: [6]byte{0x40, 0, 0x27, 0x23, 1, connection}}
}
func other(session byte) scsi.Nexus {
	return scsi.Nexus{InitiatorName: "other", ISID: [6]byte{0x40, 0, 1, 0x37, 0, session}}
}

func want(t *testing.T, node *Tracker, n scsi.Nexus, want scsi.Attachment) {
	t.Helper()
	if got := node.LUN(target, 0).Attachment(t.Context(), n); got != want {
		t.Errorf("%s %x: attachment %d, want %d", n.InitiatorName, n.ISID, got, want)
	}
}

// scan does what a logical unit does for a session that scans LUN 0.
func scan(node *Tracker, n scsi.Nexus) {
	if l := node.LUN(target, 0); l.Attachment(context.Background(), n) != scsi.AttachedHere {
		l.Attach(context.Background(), n)
	}
}

func save(t *testing.T, node *Tracker) {
	if err := node.sync(); err != nil {
		t.Fatal(err)
	}
}

// Ports scan and reconnect at random nodes, which restart, while the LUN changes.
func TestOnlyPortsThatScannedTheDiskAreServed(t *testing.T) {
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := newSite(t, meta.LevelFormat4)
		nodes, current := []*Tracker{s.node(), s.node()}, x
		expects := []uuid.UUID{x, x, x, x, x, x}
		for step := range byte(200) {
			i, host := rng.IntN(len(nodes)), rng.IntN(len(expects))
			n := []scsi.Nexus{linux(1), linux(2), other(1), qemu("a", step+1), qemu("b", step+1), ipxe(step)}[host]
			switch rng.IntN(10) {
			case 0:
				current = []uuid.UUID{x, y, z}[rng.IntN(3)]
				s.remap(current, nodes...)
			case 1:
				nodes[i] = s.node()
			case 2:
				save(t, nodes[i])
			case 3, 4:
				scan(nodes[i], n)
				expects[host] = current
			default:
				l := nodes[i].LUN(target, 0)
				served := l.Attachment(t.Context(), n) == scsi.AttachedHere
				if served != (expects[host] == current) {
					t.Fatalf("seed %d, step %d: host %d expects %s at %s; served: %v", seed, step, host, expects[host], current, served)
				}
				if !served {
					l.Refused(n)
				}
			}
		}
	}
}

func TestCatalogueWrites(t *testing.T) {
	s := newSite(t, meta.LevelFormat4)
	node := s.node()
	var connection byte
	logins := func(writes uint64) {
		t.Helper()
		before := s.State().Revision
		for range 20 {
			connection++
			scan(node, linux(1))
			scan(node, qemu("a", connection))
		}
		save(t, node)
		if got := s.State().Revision - before; got != writes {
			t.Errorf("%d writes, want %d", got, writes)
		}
	}
	logins(0)
	s.remap(x, node)
	logins(0)
	s.remap(y, node)
	logins(2)
	logins(0)
}

func TestWhoMayAttachByReadingTheCapacity(t *testing.T) {
	s := newSite(t, meta.LevelFormat4)
	node := s.node()
	for _, n := range []scsi.Nexus{other(1), ipxe(1), qemu("a", 1)} {
		scan(node, n)
	}
	s.remap(y, node)
	scan(node, qemu("a", 2))
	want(t, node, qemu("a", 1), scsi.AttachedElsewhere) // another process of the same name
	node.LUN(target, 0).Refused(other(2))
	save(t, node)

	node = s.node()
	want(t, node, other(1), scsi.AttachedElsewhere)
	want(t, node, other(2), scsi.AttachedElsewhere)
	want(t, node, other(3), scsi.AttachedUnknown)
	want(t, node, ipxe(2), scsi.AttachedUnknown)
	want(t, node, linux(1), scsi.AttachedElsewhere)
}

func TestAttachmentIsSavedOnceTheCatalogueWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, meta.LevelFormat4)
		node := s.node()
		node.Schedule(new(jobs.Scheduler).Begin(t.Context(), jobs.Subject{}))
		s.remap(y, node)
		scan(node, linux(1))
		s.remap(z, node)

		s.fail(errors.New("no space left on device"))
		scan(node, linux(1))
		want(t, node, linux(1), scsi.AttachedHere)
		want(t, node, linux(2), scsi.AttachedElsewhere)
		time.Sleep(time.Minute)
		s.fail(nil)
		time.Sleep(time.Minute)
		want(t, s.node(), linux(1), scsi.AttachedHere)
	})
}

func TestBeforeFormatLevel4(t *testing.T) {
	s := newSite(t, meta.LevelFormat3)
	node := s.node()
	for _, n := range []scsi.Nexus{linux(1), linux(2), qemu("a", 1)} {
		scan(node, n)
	}
	s.remap(y, node)
	scan(node, linux(2))
	check := func(node *Tracker) {
		t.Helper()
		want(t, node, linux(1), scsi.AttachedElsewhere)
		want(t, node, qemu("a", 2), scsi.AttachedUnknown)
		want(t, node, linux(2), scsi.AttachedHere)
		want(t, node, linux(3), scsi.AttachedHere) // it may have scanned y through another node
	}
	check(node)
	save(t, node)
	if text, err := catalog.Encode(s.State()); err != nil || bytes.Contains(text, []byte("lun_histories")) {
		t.Errorf("the previous release cannot read %s: %v", text, err)
	}

	s.change(func(c *catalog.State) { c.Level = meta.LevelFormat4 }, node)
	save(t, node)
	check(s.node())
}

func TestMemoryIsBounded(t *testing.T) {
	node := newSite(t, meta.LevelFormat3).node()
	for i := range uint64(2 * maxRemembered) {
		node.rememberLocked(key{port: port{isid: i}}, x, false)
	}
	if _, ok := node.memory[key{port: port{isid: 2*maxRemembered - 1}}]; !ok || len(node.memory) > maxRemembered {
		t.Errorf("%d ports; the latest is among them: %v", len(node.memory), ok)
	}
}
