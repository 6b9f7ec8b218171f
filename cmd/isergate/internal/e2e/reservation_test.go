package e2e

import (
	"bytes"
	"context"
	bigendian "encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// path is one path of an initiator to LUN 0 of a target.
type path struct {
	t testing.TB
	*initiator.Session
}

func (g *gatewayProcess) path(target, name string) path {
	g.t.Helper()
	// The same ISID each time: the path is the same one after a restart.
	s, err := initiator.Dial(g.t.Context(), initiator.Options{Portal: g.portal, InitiatorName: name, TargetName: target, ISID: pdu.ISID{0x80, 0, 0, 1, 0, 1}})
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(s.Kill)
	return path{g.t, s}
}

// do runs a command, past unit attentions, and returns its status: 0 is GOOD, 18h RESERVATION CONFLICT.
func (h path) do(cdb, out, in []byte) int {
	h.t.Helper()
	for {
		r, err := h.Execute(context.Background(), 0, cdb, out, in)
		if err != nil {
			h.t.Fatal(err)
		}
		if len(r.Sense) > 2 && r.Sense[2]&0x0F == 6 {
			continue
		}
		return int(r.Status)
	}
}

func (h path) write() int {
	return h.do([]byte{0x2A, 0, 0, 0, 0, 0, 0, 0, 1, 0}, make([]byte, 512), nil)
}

// reserveOut is PERSISTENT RESERVE OUT, with APTPL where that counts.
func (h path) reserveOut(action, kind byte, key, actionKey uint64, want int) {
	h.t.Helper()
	list := bigendian.BigEndian.AppendUint64(bigendian.BigEndian.AppendUint64(nil, key), actionKey)
	if got := h.do([]byte{0x5F, action, kind, 0, 0, 0, 0, 0, 24, 0}, append(list, 0, 0, 0, 0, 1, 0, 0, 0), nil); got != want {
		h.t.Fatalf("PERSISTENT RESERVE OUT %d: status %02Xh, want %02Xh", action, got, want)
	}
}

// What an initiator reserved for longer than the power lasts is reserved after kill -9, on every path to the volume, until somebody clears it.
func TestReservationsSurviveKill(t *testing.T) {
	t.Parallel()
	const one, two, first, second = "iqn.2026-11.io.isergate:one", "iqn.2026-11.io.isergate:two", "iqn.2026-11.com.example:first", "iqn.2026-11.com.example:second"
	const register, reserve, preempt, conflict = 0, 1, 4, 0x18
	g := newGateway(t, "--open").start()
	g.run("volume", "create", "v", "--size", "16MiB", "--target", one)
	g.run("target", "create", two)
	g.run("lun", "map", two, "v")
	a, b := g.path(one, first), g.path(two, second)
	a.reserveOut(register, 0, 0, 0xA, 0)
	b.reserveOut(register, 0, 0, 0xB, 0)
	for round := range 3 {
		// The newest change must be there, whatever it was.
		switch round {
		case 0:
			a.reserveOut(reserve, 5, 0xA, 0, 0) // write exclusive, registrants only
		case 1:
			b.reserveOut(preempt, 3, 0xB, 0xA, 0) // exclusive access
		case 2:
			a.reserveOut(register, 0, 0, 0xC, 0)
		}
		g.kill()
		g.start()
		a, b = g.path(one, first), g.path(two, second)
		stranger := g.path(one, second) // the same initiator at another target is another path
		want := [][3]int{{0, 0, conflict}, {conflict, 0, conflict}, {conflict, 0, conflict}}[round]
		if got := [3]int{a.write(), b.write(), stranger.write()}; got != want {
			t.Errorf("round %d: writes end with %#x, want %#x", round, got, want)
		}
		keys := make([]byte, 64)
		b.do([]byte{0x5E, 0, 0, 0, 0, 0, 0, 0, 64, 0}, nil, keys)
		if want := [][]byte{{0xA, 0xB}, {0xB}, {0xB, 0xC}}[round]; int(keys[7]) != 8*len(want) || keys[15] != want[0] || keys[23] != append(want, 0)[1] || !bytes.Equal(keys[:4], make([]byte, 4)) {
			t.Errorf("round %d: READ KEYS % x", round, keys)
		}
	}

	v := g.show("v")
	if v.Reservations == nil || v.Reservations.Type != "exclusive access" || !v.Reservations.SurviveRestart ||
		!slices.Equal(v.Reservations.Registrants, []api.Registrant{
			{Initiator: second, ISID: "800000010001", Target: two, PortalGroup: 1, Key: "0xb", Holder: true},
			{Initiator: first, ISID: "800000010001", Target: one, PortalGroup: 1, Key: "0xc"},
		}) {
		t.Errorf("volume show: %+v", v.Reservations)
	}
	if out := g.run("volume", "show", "v"); !strings.Contains(out, "exclusive access; survives a restart") || !strings.Contains(out, "key 0xb, holder") {
		t.Errorf("volume show:\n%s", out)
	}
	said := fmt.Sprintf("exclusive access, held by %s (key 0xb); registered: %s (key 0xc)", second, first)
	if out := g.run("volume", "unreserve", "v"); !strings.Contains(out, said) {
		t.Errorf("volume unreserve: %s", out)
	}
	if out := g.run("events", "v"); !strings.Contains(out, "reservations_cleared") || !strings.Contains(out, said) {
		t.Errorf("events:\n%s", out)
	}
	if got := a.write(); got != 0 {
		t.Errorf("a write to what was cleared ends with %#x", got)
	}
	g.kill()
	g.start()
	if v := g.show("v"); v.Reservations != nil {
		t.Errorf("cleared, and back: %+v", v.Reservations)
	}
	g.fails(exitFailed, "nothing to clear", "volume", "unreserve", "v")
}

// reservations looks at the state of two paths, has sg_persist reserve a LUN by one of them, loses the gateway, and preempts by the other path.
func (l *linux) reservations(string) {
	state := l.run("both", `
modprobe scsi_dh_alua
for transport in tcp iser; do enter >/dev/null; done
sg_rtpg --decode $(disk iser $target)
until_true 60 eval "dmesg | grep 'alua: port group 01 state'"
dmesg | grep 'alua: port group 01 state' | tail -1
persist() { sg_turs $1 >/dev/null || true; sg_persist --no-inquiry "${@:2}" $1; } # sg_turs takes what is to be told first
persist $(disk tcp $target) --out --register --param-sark=a --param-aptpl
persist $(disk iser $target) --out --register --param-sark=b --param-aptpl
persist $(disk tcp $target) --out --reserve --param-rk=a --prout-type=1
dd if=/dev/zero of=$(disk tcp $target) bs=4k count=1 oflag=direct status=none
! dd if=/dev/zero of=$(disk iser $target) bs=4k count=1 oflag=direct status=none
dd if=$(disk iser $target) of=/dev/null bs=4k count=1 iflag=direct status=none
persist $(disk iser $target) --in --report-capabilities
`)
	for _, want := range []string{"active/optimized", "port group 01 state A non-preferred"} { // by sg_rtpg, and by the kernel
		if !strings.Contains(state, want) {
			l.t.Errorf("the paths are not told to be %q", want)
		}
	}
	l.gateway.kill()
	l.gateway.start()
	out := l.run("both", `
persist() { sg_turs $1 >/dev/null || true; sg_persist --no-inquiry "${@:2}" $1; }
for transport in tcp iser; do until_true 60 sg_turs $(disk $transport $target); done >/dev/null
! dd if=/dev/zero of=$(disk iser $target) bs=4k count=1 oflag=direct status=none
persist $(disk iser $target) --in --read-full-status
persist $(disk iser $target) --out --preempt-abort --param-rk=b --param-sark=a --prout-type=3
dd if=/dev/zero of=$(disk iser $target) bs=4k count=1 oflag=direct status=none
! dd if=$(disk tcp $target) of=/dev/null bs=4k count=1 iflag=direct status=none
persist $(disk iser $target) --in --read-reservation
persist $(disk iser $target) --out --clear --param-rk=b
dd if=/dev/zero of=$(disk tcp $target) bs=4k count=1 oflag=direct status=none
`)
	for _, want := range []string{"Key=0xa", "Key=0xb", "Write Exclusive", linuxInitiator + ",i,0x", "type: Exclusive Access"} {
		if !strings.Contains(out, want) {
			l.t.Errorf("sg_persist does not show %q", want)
		}
	}
}
