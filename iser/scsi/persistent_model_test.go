package scsi_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// reservationModel is SPC-4's rules once more, told as who has a key and who holds what.
type reservationModel struct {
	keys       map[string]uint64
	kind       byte
	holder     string // empty if there is none, or all who have a key hold it
	generation uint32
}

func (m *reservationModel) shared() bool { return m.kind > 6 } // by all registrants

func (m *reservationModel) holds(who string) bool {
	return m.kind != 0 && (who == m.holder || m.shared() && m.keys[who] != 0)
}

func (m *reservationModel) may(who string, write bool) bool {
	free := m.kind == 0 || m.holds(who) || m.kind >= 5 && m.keys[who] != 0
	return free || !write && (m.kind == 1 || m.kind == 5 || m.kind == 7)
}

func (m *reservationModel) others(who string) []string {
	return slices.DeleteFunc(slices.Collect(maps.Keys(m.keys)), func(n string) bool { return n == who })
}

func (m *reservationModel) forget(who string) {
	delete(m.keys, who)
	if who == m.holder || len(m.keys) == 0 {
		m.kind, m.holder = 0, ""
	}
}

func (m *reservationModel) take(who string, kind byte) {
	m.kind, m.holder = kind, who
	if m.shared() {
		m.holder = ""
	}
}

// out is PERSISTENT RESERVE OUT: how it ends, and who is told what.
func (m *reservationModel) out(who string, action, kind byte, key, actionKey uint64) (end string, told map[string]string) {
	told = make(map[string]string)
	tell := func(names []string, what string) {
		for _, n := range names {
			told[n] = "06/2A/" + what
		}
	}
	mine := m.keys[who]
	known := slices.Contains([]byte{1, 3, 5, 6, 7, 8}, kind)
	if action == 0 || action == 6 {
		if action == 0 && key != mine {
			return "conflict", told
		}
		if mine != 0 || actionKey != 0 {
			m.generation++
		}
		if actionKey != 0 {
			m.keys[who] = actionKey
		} else if mine != 0 {
			if m.holder == who && m.kind >= 5 {
				tell(m.others(who), "04")
			}
			m.forget(who)
		}
		return "good", told
	}
	if mine == 0 || mine != key {
		return "conflict", told
	}
	switch action {
	case 1:
		switch {
		case !known:
			return "05/24/00", told
		case m.kind == 0:
			m.take(who, kind)
		case !m.holds(who) || m.kind != kind:
			return "conflict", told
		}
	case 2:
		switch {
		case !m.holds(who):
		case m.kind != kind:
			return "05/26/04", told
		default:
			if m.kind >= 5 {
				tell(m.others(who), "04")
			}
			m.kind, m.holder = 0, ""
		}
	case 3:
		tell(m.others(who), "03")
		m.generation++
		m.keys, m.kind, m.holder = make(map[string]uint64), 0, ""
	case 4, 5:
		var victims []string
		for n, k := range m.keys {
			if k == actionKey || m.shared() && actionKey == 0 {
				victims = append(victims, n)
			}
		}
		takes := m.shared() && actionKey == 0 || m.holder != "" && m.keys[m.holder] == actionKey
		switch {
		case m.kind != 0 && !m.shared() && actionKey == 0:
			return "05/26/00", told
		case len(victims) == 0:
			return "conflict", told
		case takes && !known:
			return "05/24/00", told
		}
		m.generation++
		if takes {
			if m.kind != kind {
				tell(m.others(who), "04")
			}
			m.take(who, kind)
		}
		for _, n := range victims {
			if n != who {
				told[n] = "06/2A/05"
			}
			if n != who || !takes {
				m.forget(n)
			}
		}
	}
	return "good", told
}

// Random commands of four nexuses do to the unit what they do to the model, through restarts too.
func TestPersistentReservationsAgainstModel(t *testing.T) {
	testtier.SlowUnderRace(t)
	t.Logf("-seed %d", *seedFlag)
	rng := rand.New(rand.NewPCG(*seedFlag, 0))
	names := []string{"a", "b", "c", "d"}
	restart := func(s reservation.State) *rig {
		r := newRig(t, scsitest.NewMedium(8, 512))
		r.u.LoadReservations(func() reservation.State { return s })
		for _, n := range names[2:] {
			r.u.NexusEstablished(nexus(n))
			r.wantOn(nexus(n), tur, nil, 0, "06/29/00")
		}
		return r
	}
	for range 60 {
		r, m := restart(reservation.State{}), &reservationModel{keys: make(map[string]uint64)}
		var history []string
		for range 60 {
			who, action, kind := names[rng.IntN(4)], byte(rng.IntN(7)), byte(rng.IntN(9))
			key, actionKey := m.keys[who], uint64(rng.IntN(4))
			if rng.IntN(8) == 0 {
				key = uint64(rng.IntN(4))
			}
			if m.kind != 0 && rng.IntN(2) == 0 {
				kind = m.kind
			}
			history = append(history, fmt.Sprintf("%s: action %d type %d key %d, %d", who, action, kind, key, actionKey))
			end, told := m.out(who, action, kind, key, actionKey)
			c, list := reserveOut(reservation.Action(action), reservation.Type(kind), key, actionKey, 0)
			res, _ := r.exec(nexus(who), c, list, 0)
			fail := func(format string, args ...any) {
				t.Helper()
				t.Fatalf("%s\nmodel %+v, unit %+v\n%q", fmt.Sprintf(format, args...), m, r.u.Reservations(), history)
			}
			if got := ending(res); got != end {
				fail("ended with %s, want %s", got, end)
			}
			if rng.IntN(20) == 0 {
				text, err := json.Marshal(r.u.Reservations())
				var s reservation.State
				if err == nil {
					err = json.Unmarshal(text, &s)
				}
				if err != nil {
					t.Fatal(err)
				}
				r, told = restart(s), nil
				history = append(history, "restart")
			}
			for _, n := range names {
				if want := told[n]; want != "" {
					if res, _ := r.exec(nexus(n), tur, nil, 0); ending(res) != want {
						fail("%s is told %s, want %s", n, ending(res), want)
					}
				}
				for _, write := range []bool{false, true} {
					c, out := rw(0x28, 0, 0, 1), []byte(nil)
					if write {
						c, out = rw(0x2A, 0, 0, 1), fill(512, 1)
					}
					want := map[bool]string{true: "good", false: "conflict"}[m.may(n, write)]
					if res, _ := r.exec(nexus(n), c, out, 512); ending(res) != want {
						fail("write %v by %s: %s, want %s", write, n, ending(res), want)
					}
				}
			}
			s := r.u.Reservations()
			if err := s.Check(); err != nil {
				fail("%v", err)
			}
			keys := r.reserveIn(0)
			var got []uint64
			for k := keys[8:]; len(k) > 0; k = k[8:] {
				got = append(got, binary.BigEndian.Uint64(k))
			}
			slices.Sort(got)
			if !slices.Equal(got, slices.Sorted(maps.Values(m.keys))) || binary.BigEndian.Uint32(keys) != m.generation {
				fail("keys % x", keys)
			}
			var held []byte
			if m.kind != 0 {
				held = binary.BigEndian.AppendUint64(nil, m.keys[m.holder])
				held = append(held, 0, 0, 0, 0, 0, m.kind, 0, 0)
			}
			if got := r.reserveIn(1); !slices.Equal(got[8:], held) {
				fail("reservation % x", got)
			}
		}
	}
}

// Whatever a parameter list holds, the unit goes on in a state that can be kept.
func FuzzPersistentReserveOut(f *testing.F) {
	for action := range byte(8) {
		c, list := reserveOut(reservation.Action(action), reservation.WriteExclusive, 1, 2, 1)
		f.Add(c[1], c[2], list)
	}
	c, list := reserveOut(reservation.RegisterAndMove, 0, 1, 2, 0)
	list[19], list[23] = 1, 44
	f.Add(c[1], c[2], append(append(list, 0x45, 0, 0, 40), "iqn.2026-01.example:c,i,0x400000000001\x00\x00"...))
	f.Fuzz(func(t *testing.T, action, scopeType byte, list []byte) {
		if len(list) > 1<<16-1 {
			return
		}
		k := new(keeper)
		r := newRig(t, scsitest.NewMedium(8, 512), keeping(k))
		r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
		r.reserveOut(r.b, reservation.Register, 0, 0, 2, "good")
		r.reserveOut(r.a, reservation.Reserve, reservation.WriteExclusive, 1, 0, "good")
		before := r.u.Reservations()
		res := executeAnything(t, r, []byte{0x5F, action, scopeType, 0, 0, 0, 0, byte(len(list) >> 8), byte(len(list)), 0}, list, 0, 0)
		s := r.u.Reservations()
		if err := s.Check(); err != nil {
			t.Fatal(err)
		}
		if res.Status != scsi.Good && !s.Equal(before) {
			t.Fatalf("%s, but %+v became %+v", ending(res), before, s)
		}
		r.exec(r.b, tur, nil, 0) // takes the unit attention, if there is one
		if status := r.reserveIn(3); int(binary.BigEndian.Uint32(status[4:])) != len(status)-8 || len(status) < 8+48*len(s.Registrants) {
			t.Fatalf("full status % x of %+v", status, s)
		}
	})
}

// disturb sends a random PERSISTENT RESERVE OUT.
func disturb(ctx context.Context, rng *rand.Rand, v *scsi.Inventory, n scsi.Nexus) {
	c, list := reserveOut(reservation.Action(rng.IntN(7)), reservation.Type(rng.IntN(9)), uint64(rng.IntN(2)), uint64(rng.IntN(2)), 0)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	v.Execute(ctx, n, 0, &scsi.Command{CDB: c, Data: scsitest.NewData(list, 0), Abort: func(uint64) { cancel() }})
}
