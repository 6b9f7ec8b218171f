package writecache

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// store is a catalogue in memory that can fail.
type store struct {
	catalog.Store
	state catalog.State
	err   error
}

func (s *store) State() catalog.State { return s.state.Clone() }

func (s *store) Update(change func(*catalog.State) error) (catalog.State, error) {
	err := s.err
	if err == nil {
		err = change(&s.state)
	}
	return s.State(), err
}

var cached = cache.Policy{Ack: cache.Local, Flush: cache.Object}

// enabled returns a volume whose write cache was enabled after its creation.
func enabled() (*store, *catalog.Volume) {
	s := &store{state: catalog.State{Volumes: []catalog.Volume{{ID: uuid.New(), Policy: cache.DefaultPolicy}}}}
	s.state.Volumes[0].SetPolicy(cached, false)
	return s, &s.state.Volumes[0]
}

// pacedMedium counts the writes that are announced as waiting for the flush level.
type pacedMedium struct {
	*scsitest.Medium
	announced int
}

func (m *pacedMedium) ReserveFUA(ctx context.Context, e scsi.Extent) (scsi.Landing, error) {
	m.announced++
	return m.Reserve(ctx, e)
}

func TestWritesThroughUntilCachingPageIsRead(t *testing.T) {
	s, entry := enabled()
	m := &pacedMedium{Medium: scsitest.NewMedium(100, 512)}
	m.SetContract(scsi.Contract{Ack: scsi.LevelLocal, Flush: scsi.LevelObject})
	u, err := scsi.NewLogicalUnit(scsi.Options{
		Medium: m, Identity: scsi.Identity{UUID: entry.ID}, CacheTracker: New(s, entry), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	n := scsi.Nexus{InitiatorName: "a"}
	u.NexusForwarded(n, true)
	run := func(cdb, out []byte) {
		t.Helper()
		if res := u.Execute(t.Context(), n, &scsi.Command{CDB: cdb, Data: scsitest.NewData(out, 255)}); res.Status != scsi.Good {
			t.Fatalf("CDB % x: %+v", cdb, res)
		}
	}
	block := bytes.Repeat([]byte{1}, 512)
	writes := [][2][]byte{
		{{0x0A, 4: 1, 0}, block},
		{{0x2A, 8: 1, 0}, block},
		{{0x89, 13: 1, 0, 0}, bytes.Repeat(block, 2)},
		{{0x8B, 13: 1, 0, 0}, block},
		{{0x41, 8: 1, 0}, block},
		{{0x41, 0x08, 8: 1, 0}, block},
		{{0x42, 8: 24, 0}, {1: 22, 3: 16, 19: 1, 23: 0}},
	}
	for _, step := range []struct {
		name         string
		page, length byte
		storeErr     error
		wantFUA      int
	}{
		{"another page", 0x0A, 255, nil, len(writes)},
		{"all before the WCE bit", 0x08, 6, nil, len(writes)},
		{"the changeable values", 0x48, 255, nil, len(writes)},
		{"the page, which is not recorded", 0x08, 255, errors.New("disk full"), len(writes)},
		{"all pages", 0x3F, 255, nil, 0},
	} {
		s.err = step.storeErr
		run([]byte{0x1A, 0x08, step.page, 0, step.length, 0}, nil)
		_, before := m.Flushes()
		for _, w := range writes {
			run(w[0], w[1])
		}
		if _, after := m.Flushes(); after-before != step.wantFUA {
			t.Errorf("after reading %s: %d writes at the flush level, want %d", step.name, after-before, step.wantFUA)
		}
		if m.announced > 0 != (step.wantFUA > 0) {
			t.Errorf("after reading %s: %d writes were reserved for the flush level", step.name, m.announced)
		}
		m.announced = 0
	}
	run([]byte{0x2A, 0x08, 8: 1, 0}, block)
	if m.announced != 1 {
		t.Error("a write with FUA was reserved like any other")
	}
}

func TestInformedPorts(t *testing.T) {
	s, entry := enabled()
	port := func(i int) scsi.Nexus { return scsi.Nexus{InitiatorName: "a", ISID: [6]byte{4: byte(i >> 8), byte(i)}} }
	tracker := New(s, entry)
	for i := range maxInformed + 1 {
		if err := tracker.Told(t.Context(), port(i), true); err != nil {
			t.Fatal(err)
		}
	}
	if err := tracker.Told(t.Context(), port(2), false); err != nil {
		t.Fatal(err)
	}
	tracker = New(s, entry) // as after a restart
	for i, want := range map[int]bool{0: true, 1: false, 2: true, maxInformed: false, maxInformed + 1: true} {
		n := port(i)
		n.PortalGroup = 7
		if got := tracker.WriteThrough(n); got != want {
			t.Errorf("port %d writes through: %v, want %v", i, got, want)
		}
	}
	entry.SetPolicy(cached, true)
	entry.SetPolicy(cached, false)
	if tracker.Reconcile(entry); !tracker.WriteThrough(port(1)) {
		t.Error("a port is still trusted after the cache was switched off and on")
	}
}
