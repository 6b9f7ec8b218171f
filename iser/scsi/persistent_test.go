package scsi_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// keeper keeps reservations in memory, or refuses to.
type keeper struct {
	kept  []reservation.State
	err   error
	check func()
}

func (k *keeper) KeepReservations(_ context.Context, s reservation.State) error {
	if k.check != nil {
		k.check()
	}
	if k.err == nil {
		k.kept = append(k.kept, s)
	}
	return k.err
}

func keeping(k *keeper) func(*scsi.Options) { return func(o *scsi.Options) { o.Reservations = k } }

// reserveOut is a PERSISTENT RESERVE OUT command with the basic parameter list.
func reserveOut(a reservation.Action, t reservation.Type, key, actionKey uint64, flags byte) (cdb, list []byte) {
	list = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, key), actionKey)
	list = append(list, 0, 0, 0, 0, flags, 0, 0, 0)
	return []byte{0x5F, byte(a), byte(t), 0, 0, 0, 0, 0, byte(len(list)), 0}, list
}

func (r *rig) reserveOut(n scsi.Nexus, a reservation.Action, t reservation.Type, key, actionKey uint64, want string) {
	r.t.Helper()
	c, list := reserveOut(a, t, key, actionKey, 0)
	r.wantOn(n, c, list, 0, want)
}

// reserveIn is PERSISTENT RESERVE IN.
func (r *rig) reserveIn(sa byte) []byte {
	r.t.Helper()
	return r.wantOn(r.b, []byte{0x5E, sa, 0, 0, 0, 0, 0, 0xFF, 0xFF, 0}, nil, 0xFFFF, "good")
}

const (
	everybody = "everybody"
	readers   = "readers" // of what is reserved for writing
	nobody    = "nobody"  // but those whom the reservation lets in
)

// SPC-4, tables 65 and 66, and SBC-3, 4.17: whom commands are allowed that somebody else's reservation restricts.
var persistentAccess = map[string]string{
	"00": everybody, "03": everybody, "12": everybody, "A0": everybody, "4D": everybody, "25": everybody, "9E/10": everybody,
	"5E/00": everybody, "5E/01": everybody, "5E/02": everybody, "5E/03": everybody,
	"08": readers, "28": readers, "A8": readers, "88": readers, "2F": readers, "AF": readers, "8F": readers, "34": readers, "90": readers,
	"1A": readers, "5A": readers, "37": readers, "B7": readers, "9E/12": readers, "A3/0A": everybody, "A3/0C": readers, "A3/0D": readers,
	"0A": nobody, "2A": nobody, "AA": nobody, "8A": nobody, "2E": nobody, "AE": nobody, "8E": nobody, "35": nobody, "91": nobody, "41": nobody, "93": nobody,
	"42": nobody, "89": nobody, "8B": nobody, "15": nobody, "55": nobody, "1D": nobody, "1B": nobody, "1E": everybody,
	"83/00": everybody, "84/00": everybody, "84/03": everybody, // a copy conflicts at its source and destination
}

func TestPersistentReservationConflicts(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(64, 512))
	c := nexus("c")
	r.u.NexusEstablished(c)
	r.wantOn(c, tur, nil, 0, "06/29/00")
	all := r.good(cdb("A3 0C 00 00 0000 00008000 0000"), nil, 1<<15)[4:]
	type command struct {
		cdb    []byte
		access string
	}
	commands := []command{
		{cdb("1B 00 0000 01 00"), everybody}, {cdb("1B 00 0000 03 00"), everybody}, {cdb("1B 00 0000 11 00"), nobody}, // START, LOAD, a power condition
		{cdb("1E 00 0000 01 00"), nobody}, // PREVENT
	}
	for d := all; len(d) >= 8; d = d[8:] {
		name, base := fmt.Sprintf("%02X", d[0]), make([]byte, d[7])
		if base[0] = d[0]; d[5]&1 != 0 {
			name, base[1] = fmt.Sprintf("%s/%02X", name, d[3]), d[3]
		}
		if slices.Contains([]byte{0x16, 0x17, 0x56, 0x57, 0x5F}, d[0]) {
			continue // RESERVE, RELEASE and PERSISTENT RESERVE OUT have tests of their own
		}
		access, ok := persistentAccess[name]
		if !ok {
			t.Errorf("%s is not in the table", name)
		}
		commands = append(commands, command{base, access})
	}
	r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
	r.reserveOut(r.b, reservation.Register, 0, 0, 2, "good")
	for _, kind := range reservation.Types {
		r.reserveOut(r.a, reservation.Reserve, kind, 1, 0, "good")
		for _, command := range commands {
			for _, n := range []scsi.Nexus{r.a, r.b, c} {
				allowed := n == r.a || n == r.b && kind.ForRegistrants() || command.access == everybody || command.access == readers && kind.WriteExclusive()
				res, _ := r.exec(n, command.cdb, nil, 64)
				if (res.Status == scsi.ReservationConflict) == allowed {
					t.Errorf("%s held by a: CDB % x from %s: %s", kind, command.cdb, n.InitiatorName, ending(res))
				}
			}
		}
		r.reserveOut(r.a, reservation.Release, kind, 1, 0, "good")
		if kind.ForRegistrants() {
			r.wantOn(r.b, tur, nil, 0, "06/2A/04")
		}
		r.wantOn(r.b, tur, nil, 0, "good")
	}
}

func TestPersistentReserveIn(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(64, 512), keeping(new(keeper)))
	want := func(sa byte, text string) {
		t.Helper()
		if got := r.reserveIn(sa); !bytes.Equal(got, cdb(text)) {
			t.Errorf("service action %d:\n% x, want\n%s", sa, got, text)
		}
	}
	for sa := range byte(4) {
		if sa != 2 {
			want(sa, "00000000 00000000")
		}
	}
	want(2, "0008 11 B0 EA01 0000")
	r.want(cdb("5E 04 0000000000 FFFF 00"), nil, 64, "05/24/00")

	c, list := reserveOut(reservation.Register, 0, 0, 0x1122334455667788, 0x01)
	r.good(c, list, 0)
	r.reserveOut(r.b, reservation.RegisterAndIgnore, 0, 0, 2, "good")
	want(2, "0008 11 B0 EA01 0000") // the last one came without APTPL
	c, list = reserveOut(reservation.Register, 0, 0x1122334455667788, 1, 0x01)
	r.good(c, list, 0)
	want(2, "0008 11 B1 EA01 0000")
	want(0, "00000003 00000010 0000000000000001 0000000000000002")
	want(1, "00000003 00000000")
	r.reserveOut(r.a, reservation.Reserve, reservation.WriteExclusiveRegistrantsOnly, 1, 0, "good")
	want(1, "00000003 00000010 0000000000000001 00000000 00 05 0000")
	port := func(n scsi.Nexus) string { return fmt.Sprintf("%x", n.InitiatorName+",i,0x000000000000\x00\x00") }
	want(3, "00000003 00000088"+
		"0000000000000001 00000000 01 05 00000000 0001 0000002C 45000028"+port(r.a)+
		"0000000000000002 00000000 00 00 00000000 0001 0000002C 45000028"+port(r.b))
	r.reserveOut(r.a, reservation.Preempt, reservation.ExclusiveAccessAllRegistrants, 1, 1, "good")
	r.wantOn(r.b, tur, nil, 0, "06/2A/04")
	want(1, "00000004 00000010 0000000000000000 00000000 00 08 0000")
	for alloc := range 40 { // what is left out counts in the length
		if got := r.good([]byte{0x5E, 0, 0, 0, 0, 0, 0, 0, byte(alloc), 0}, nil, 64); !bytes.Equal(got, cdb("00000004 00000010 0000000000000001 0000000000000002")[:min(alloc, 24)]) {
			t.Errorf("allocation length %d: % x", alloc, got)
		}
	}
}

func TestPersistentReserveOutParameters(t *testing.T) {
	k := new(keeper)
	r := newRig(t, scsitest.NewMedium(64, 512), keeping(k))
	fails := func(c, list []byte, want string, field uint16) {
		t.Helper()
		res, _ := r.exec(r.a, c, list, 0)
		if s := decodeSense(res.Sense); ending(res) != want || binary.BigEndian.Uint16(s.sks[1:]) != field {
			t.Errorf("% x, % x: %s at byte %d, want %s at %d", c, list, ending(res), binary.BigEndian.Uint16(s.sks[1:]), want, field)
		}
	}
	register := func(flags byte) (c, list []byte) { return reserveOut(reservation.Register, 0, 0, 1, flags) }
	c, list := register(0x08) // SPEC_I_PT
	fails(c, list, "05/26/00", 20)
	c[8] = 80
	fails(c, append(list, make([]byte, 56)...), "05/26/00", 20)
	c, list = register(0x04) // ALL_TG_PT
	fails(c, list, "05/26/00", 20)
	c, list = register(0)
	c[8] = 23
	fails(c, list[:23], "05/1A/00", 0)
	c[8] = 25
	fails(c, append(list, 0), "05/1A/00", 0)
	c[8], c[7] = 0, 0x20
	fails(c, make([]byte, 0x2000), "05/1A/00", 0)
	c[7], c[8] = 0, 24
	fails(c, list[:20], "05/1A/00", 0) // less than announced
	c[1] = 8
	fails(c, list, "05/24/00", 1)
	if len(r.reserveIn(0)) != 8 || len(k.kept) > 0 {
		t.Error("a command that failed registered somebody")
	}
	r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
	for _, c := range []struct {
		action    reservation.Action
		scopeType reservation.Type
		actionKey uint64
		want      string
		field     uint16
	}{
		{reservation.Reserve, 0x02, 0, "05/24/00", 2}, {reservation.Reserve, 0x11, 0, "05/24/00", 2}, {reservation.RegisterAndMove, 0, 2, "05/26/00", 24},
		{reservation.Reserve, 0x01, 0, "good", 0}, {reservation.Release, 0x03, 0, "05/26/04", 0}, {reservation.Preempt, 0x01, 0, "05/26/00", 8},
		{reservation.Preempt, 0x01, 7, "conflict", 0},
	} {
		cdb, list := reserveOut(c.action, c.scopeType, 1, c.actionKey, 0)
		fails(cdb, list, c.want, c.field)
	}

	// REGISTER AND MOVE, to a port that nobody has seen.
	move := func(id string, change func(list []byte)) ([]byte, []byte) {
		c, list := reserveOut(reservation.RegisterAndMove, 0, 1, 9, 0)
		list[19] = 1 // relative target port
		text := append([]byte{0x45, 0, 0, 0}, id...)
		for len(text)%4 != 0 || len(text) < 24 || text[len(text)-1] != 0 {
			text = append(text, 0)
		}
		text[3], list[23] = byte(len(text)-4), byte(len(text))
		if list = append(list, text...); change != nil {
			change(list)
		}
		c[8] = byte(len(list))
		return c, list
	}
	const there = "iqn.2026-01.example:There,i,0x40000000000A"
	for name, change := range map[string]func([]byte){
		"another protocol":   func(l []byte) { l[24] = 0x46 },
		"the device's name":  func(l []byte) { l[24] = 0x05 },
		"a length too short": func(l []byte) { l[27] = 16 },
		"an odd length":      func(l []byte) { l[27]-- },
		"no room":            func(l []byte) { l[27] += 4 },
		"no end":             func(l []byte) { copy(l[len(l)-4:], "AAAA") },
		"no ISID":            func(l []byte) { l[28+24] = 0 },
	} {
		c, list := move(there, change)
		res, _ := r.exec(r.a, c, list, 0)
		if ending(res) != "05/26/00" {
			t.Errorf("%s: %s", name, ending(res))
		}
	}
	c, list = move(there, func(l []byte) { l[23] += 4 })
	fails(c, list, "05/1A/00", 0)
	c, list = move(there, func(l []byte) { l[19]++ })
	fails(c, list, "05/26/00", 18)
	c, list = move(r.a.InitiatorName+",i,0x000000000000", nil)
	fails(c, list, "05/26/00", 24)
	c, list = move(there, func(l []byte) { l[17] = 0x03 }) // UNREG, APTPL
	r.good(c, list, 0)
	moved := scsi.Nexus{InitiatorName: "iqn.2026-01.example:there", ISID: [6]byte{0x40, 5: 10}, TargetName: r.a.TargetName, PortalGroup: 1}
	r.u.NexusEstablished(moved)
	r.wantOn(moved, tur, nil, 0, "06/29/00")
	r.wantOn(moved, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "good")
	r.want(rw(0x2A, 0, 0, 1), fill(512, 1), 0, "conflict")
	if s := r.u.Reservations(); !s.APTPL || len(s.Registrants) != 1 || !k.kept[len(k.kept)-1].Equal(s) {
		t.Errorf("%+v", s)
	}
}

// Nothing but what ends it ends a persistent reservation.
func TestPersistentReservationsPersist(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(64, 512))
	write := rw(0x2A, 0, 0, 1)
	r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
	r.reserveOut(r.a, reservation.Reserve, reservation.WriteExclusive, 1, 0, "good")
	for name, fault := range map[string]func(){
		"reset": func() {
			if err := r.u.Reset(context.Background(), r.b); err != nil {
				t.Fatal(err)
			}
		},
		"logout":        func() { r.u.NexusLost(r.a, scsi.SessionClosed); r.u.NexusEstablished(r.a) },
		"reinstatement": func() { r.u.NexusLost(r.a, scsi.SessionReinstated); r.u.NexusEstablished(r.a) },
		"others' login": func() { r.u.NexusLost(r.b, scsi.SessionClosed); r.u.NexusEstablished(r.b) },
	} {
		fault()
		for _, n := range []scsi.Nexus{r.a, r.b} {
			r.exec(n, tur, nil, 0) // takes the unit attention, if there is one
		}
		r.want(write, fill(512, 1), 0, "good")
		if res, _ := r.exec(r.b, write, fill(512, 1), 0); ending(res) != "conflict" {
			t.Errorf("after %s: %s", name, ending(res))
		}
	}
	// A nexus is its ISID and its target port too.
	for _, other := range []func(*scsi.Nexus){func(n *scsi.Nexus) { n.ISID[5]++ }, func(n *scsi.Nexus) { n.PortalGroup++ }, func(n *scsi.Nexus) { n.TargetName += "2" }} {
		n := r.a
		other(&n)
		r.u.NexusEstablished(n)
		r.wantOn(n, tur, nil, 0, "06/29/00")
		r.wantOn(n, write, fill(512, 1), 0, "conflict")
	}
}

// Reservations are kept before they are in force, and come back as they were.
func TestKeptReservations(t *testing.T) {
	plain := newRig(t, scsitest.NewMedium(64, 512))
	c, list := reserveOut(reservation.Register, 0, 0, 1, 0x01)
	plain.want(c, list, 0, "05/26/00")
	if caps := plain.reserveIn(2); caps[2]&1 != 0 {
		t.Error("PTPL_C without anybody who keeps")
	}

	k := new(keeper)
	r := newRig(t, scsitest.NewMedium(64, 512), keeping(k))
	r.good(c, list, 0)
	r.reserveOut(r.b, reservation.Register, 0, 0, 2, "good")
	write := rw(0x2A, 0, 0, 1)
	k.check = func() { r.wantOn(r.b, write, fill(512, 1), 0, "good") } // while it is being kept
	r.reserveOut(r.a, reservation.Reserve, reservation.ExclusiveAccess, 1, 0, "good")
	k.check = nil
	r.wantOn(r.b, write, fill(512, 1), 0, "conflict")
	kept := len(k.kept)
	r.reserveOut(r.a, reservation.Reserve, reservation.ExclusiveAccess, 1, 0, "good")
	if len(k.kept) != kept {
		t.Error("what changes nothing was kept again")
	}
	for err, want := range map[error]string{scsi.ErrNotReady: "02/04/0C", scsi.ErrBusy: "busy", errors.New("no idea"): "0B/00/00"} {
		k.err = err
		r.reserveOut(r.b, reservation.Preempt, reservation.ExclusiveAccess, 2, 1, want)
		r.want(write, fill(512, 1), 0, "good")
	}
	k.err = nil

	again := newRig(t, scsitest.NewMedium(64, 512), keeping(k))
	again.u.LoadReservations(func() reservation.State { return k.kept[len(k.kept)-1] })
	again.want(write, fill(512, 1), 0, "good")
	again.wantOn(again.b, write, fill(512, 1), 0, "conflict")
	was, err := again.u.ClearReservations(context.Background())
	if err != nil || was.Type != reservation.ExclusiveAccess || len(was.Registrants) != 2 {
		t.Errorf("cleared %+v: %v", was, err)
	}
	for _, n := range []scsi.Nexus{again.a, again.b} {
		again.wantOn(n, tur, nil, 0, "06/2A/03")
		again.wantOn(n, write, fill(512, 1), 0, "good")
	}
	if s := k.kept[len(k.kept)-1]; len(s.Registrants) > 0 || s.Type != reservation.None {
		t.Errorf("kept %+v", s)
	}
}

// What is loaded does not take back what was kept and answered meanwhile.
func TestLoadingAndKeeping(t *testing.T) {
	k := new(keeper)
	r := newRig(t, scsitest.NewMedium(64, 512), keeping(k))
	r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
	var reserved atomic.Bool
	done := make(chan struct{})
	r.u.LoadReservations(func() reservation.State {
		old := k.kept[0]
		go func() {
			defer close(done)
			c, list := reserveOut(reservation.Reserve, reservation.WriteExclusive, 1, 0, 0)
			r.exec(r.a, c, list, 0)
			reserved.Store(true)
		}()
		for i := 0; i < 10000 && !reserved.Load(); i++ { // it would be over by then
			runtime.Gosched()
		}
		return old
	})
	<-done
	r.wantOn(r.b, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "conflict")
}

// RESERVE and persistent reservations exclude each other (SPC-2, 5.5.1), but for those whom the latter lets in (SPC-4, 5.13.3).
func TestReserveBesidePersistent(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(64, 512))
	reserve, release := cdb("16 00 0000 00 00"), cdb("57 00 00000000 0000 00 00")
	both := func(n scsi.Nexus, want string) {
		t.Helper()
		r.wantOn(n, reserve, nil, 0, want)
		r.wantOn(n, release, nil, 0, want)
	}
	r.good(reserve, nil, 0)
	for _, n := range []scsi.Nexus{r.a, r.b} {
		for sa := range byte(8) {
			c, list := reserveOut(reservation.Action(sa), 1, 0, 1, 0)
			r.wantOn(n, c, list, 0, "conflict")
			r.wantOn(n, []byte{0x5E, sa & 3, 0, 0, 0, 0, 0, 0, 8, 0}, nil, 8, "conflict")
		}
	}
	r.good(release, nil, 0)
	r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
	both(r.a, "conflict")
	both(r.b, "conflict")
	r.reserveOut(r.a, reservation.Reserve, reservation.WriteExclusive, 1, 0, "good")
	both(r.a, "good")
	both(r.b, "conflict")
	r.reserveOut(r.b, reservation.Register, 0, 0, 2, "good")
	both(r.b, "conflict")
	r.reserveOut(r.a, reservation.Preempt, reservation.WriteExclusiveRegistrantsOnly, 1, 1, "good")
	r.wantOn(r.b, tur, nil, 0, "06/2A/04")
	both(r.b, "good")
	r.wantOn(r.b, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "good") // nobody has reserved it for himself
	r.good(rw(0x2A, 0, 0, 1), fill(512, 1), 0)
}

// PREEMPT AND ABORT ends when the commands of those who lost have ended; PREEMPT does not wait.
func TestPreemptAndAbort(t *testing.T) {
	for _, abort := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := scsitest.NewMedium(64, 512)
			r := newRig(t, m, func(o *scsi.Options) { o.Removable = true })
			third := nexus("c")
			r.u.NexusEstablished(third)
			r.wantOn(third, tur, nil, 0, "06/29/00")
			r.reserveOut(r.a, reservation.Register, 0, 0, 1, "good")
			r.reserveOut(r.b, reservation.Register, 0, 0, 2, "good")
			r.reserveOut(r.a, reservation.Reserve, reservation.WriteExclusive, 1, 0, "good")
			r.good(cdb("1E 00 0000 01 00"), nil, 0) // PREVENT
			goOn := make(chan struct{})
			m.Before = func(ctx context.Context, op scsitest.Op, _ scsi.Extent) error {
				if op != scsitest.OpRead {
					return nil
				}
				select {
				case <-goOn:
				case <-ctx.Done():
				}
				return ctx.Err()
			}
			endings := make(map[scsi.Nexus]chan string)
			for _, n := range []scsi.Nexus{r.a, r.b, third} {
				ctx, cancel := context.WithCancel(context.Background())
				defer cancel()
				ended := make(chan string, 1)
				endings[n] = ended
				go func() {
					ended <- ending(r.u.Execute(ctx, n, &scsi.Command{CDB: rw(0x28, 0, 0, 1), Data: scsitest.NewData(nil, 512), Abort: func(uint64) { cancel() }}))
				}()
			}
			synctest.Wait()
			action, eject := reservation.Preempt, "05/53/02"
			if abort {
				action, eject = reservation.PreemptAndAbort, "good"
			}
			r.reserveOut(r.b, action, reservation.WriteExclusive, 2, 1, "good")
			synctest.Wait()
			select {
			case got := <-endings[r.a]:
				if !abort || got != "aborted" {
					t.Errorf("abort %v: the loser's command ended with %s", abort, got)
				}
				endings[r.a] <- "good"
			default:
				if abort {
					t.Error("the loser's command goes on")
				}
			}
			close(goOn)
			for n, ended := range endings {
				if got := <-ended; got != "good" {
					t.Errorf("abort %v: command of %s: %s", abort, n.InitiatorName, got)
				}
			}
			r.wantOn(r.b, cdb("1B 00 0000 02 00"), nil, 0, eject)
			r.want(tur, nil, 0, "06/2A/05")
		})
	}
}

// A reservation that was stored under a name with capitals still belongs to its host.
func TestStoredRegistrantsAreNormalized(t *testing.T) {
	r := newRig(t, scsitest.NewMedium(64, 512))
	port := func(name string) reservation.Nexus {
		return reservation.Nexus{Initiator: reservation.PortName(name, r.a.ISID), Target: r.a.TargetName, Port: r.a.PortalGroup}
	}
	r.u.LoadReservations(func() reservation.State {
		return reservation.State{Type: reservation.ExclusiveAccess, Registrants: []reservation.Registrant{
			{Nexus: port(r.a.InitiatorName), Key: 1},
			{Nexus: port(strings.ToUpper(r.a.InitiatorName)), Key: 2, Holder: true},
		}}
	})
	if err := r.u.Reservations().Check(); err != nil {
		t.Error(err)
	}
	r.wantOn(r.a, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "good")
	r.wantOn(r.b, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "conflict")
	r.reserveOut(r.a, reservation.Release, reservation.ExclusiveAccess, 2, 0, "good")
}
