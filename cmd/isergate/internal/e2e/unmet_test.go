package e2e

import (
	bigendian "encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/initiator"
)

// Waits are short, so that each rule shows what it does at their end.
var shortWaits = strings.Replace(roomyCache, "unmet_after: 2s", "unmet_after: 3s\n  command_wait: 4s", 1)

// witness is a session that sees each status of one LUN, unit attentions too.
type witness struct {
	t   *testing.T
	lun *initiator.LUN
}

// commands for 4 KiB at block 8.
func writeCDB(flags byte) []byte {
	return []byte{0x8a, flags, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0}
}

var (
	flushCDB   = []byte{0x91, 15: 0}
	compareCDB = []byte{0x89, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0}
)

// ends runs a command and says how it ended: good, busy, or sense data as key/ASC/ASCQ.
func (w witness) ends(cdb, out []byte) string {
	w.t.Helper()
	r, err := w.lun.Session().Execute(w.t.Context(), w.lun.Number(), cdb, out, nil)
	if err != nil {
		w.t.Error(err)
		return err.Error()
	}
	switch r.Status {
	case initiator.Good:
		return "good"
	case initiator.Busy:
		return "busy"
	}
	s, ok := initiator.DecodeSense(r.Sense)
	if !ok {
		return fmt.Sprintf("status %v with sense data % x", r.Status, r.Sense)
	}
	return fmt.Sprintf("%02x/%02x/%02x", uint8(s.Key), s.ASC, s.ASCQ)
}

// attention is the unit attention that is pending, or good.
func (w witness) attention() string { w.t.Helper(); return w.ends([]byte{5: 0}, nil) }

// met is bit 0 of the flags in VPD page C0h: the policy's levels are reached.
func (w witness) met() bool {
	w.t.Helper()
	page, err := w.lun.InquiryPage(w.t.Context(), 0xc0)
	if err != nil || len(page) < 9 {
		w.t.Errorf("VPD page C0h: % x, %v", page, err)
		return false
	}
	return page[8]&1 != 0
}

// log is the acked and the object watermark of log page 36h.
func (w witness) log() (acked, object uint64) {
	w.t.Helper()
	page, err := w.lun.LogSense(w.t.Context(), 0x36, 0)
	if err != nil || len(page) < 4 {
		w.t.Errorf("log page 36h: % x, %v", page, err)
		return 0, 0
	}
	for rest := page[4:]; len(rest) >= 12; rest = rest[4+int(rest[3]):] {
		switch bigendian.BigEndian.Uint16(rest) {
		case 0x10:
			acked = bigendian.BigEndian.Uint64(rest[4:])
		case 0x13:
			object = bigendian.BigEndian.Uint64(rest[4:])
		}
	}
	return acked, object
}

// fill writes for as long as there is room for block.
func (w witness) fill(block []byte) {
	w.t.Helper()
	large, cdb := make([]byte, 1<<20), writeCDB(0)
	bigendian.BigEndian.PutUint32(cdb[10:], uint32(len(large)/512))
	for range 64 {
		if w.ends(cdb, large) != "good" {
			break
		}
	}
	for range 2000 { // a unit attention says that what has no room for more has room for less
		if end := w.ends(writeCDB(0), block); end != "good" && end != "06/2a/01" {
			return
		}
	}
	w.t.Errorf("LUN %d: the budget has no end", w.lun.Number())
}

// eventsOf returns the events of a volume, oldest first, as type: text.
func (g *gatewayProcess) eventsOf(volume string) (lines []string) {
	g.t.Helper()
	var events []api.Event
	g.json(&events, "events", volume)
	for _, e := range events {
		lines = append(lines, e.Type+": "+e.Text)
	}
	return lines
}

// rule is what one volume's policy says while a level is out of reach.
type rule struct {
	name string
	args []string
	// How WRITE, WRITE with FUA, SYNCHRONIZE CACHE and COMPARE AND WRITE end.
	plain, fua, flush, compare string
	unmet                      bool   // one of them needs a level that is out of reach
	attention                  string // that every initiator gets
	witness                    witness
}

// behind reports whether writes are acknowledged that are not in the bucket.
func (r *rule) behind() bool { return r.plain == "good" || strings.HasPrefix(r.name, "full-") }

// While the bucket is away, the levels that need it are out of reach: `object`, and `local` once the dirty budget is used up. Nobody hears of a level that
// is not reached, whatever the policy says; what else is heard, and where it is shown, is the rule's.
func TestUnmet(t *testing.T) {
	t.Parallel()
	g := newGatewayOn(t, "", shortWaits, "--open").start()
	const unmetTarget = "iqn.2026-11.io.isergate:unmet"
	const unmet, space, attention = "03/0c/02", "07/27/07", "06/2a/01"
	rules := []*rule{
		{name: "block", args: []string{"--ack", "object", "--on-unmet", "block"}, plain: "busy", fua: "busy", flush: "busy", compare: unmet, unmet: true},
		{name: "error", args: []string{"--ack", "object", "--on-unmet", "error"}, plain: unmet, fua: unmet, flush: unmet, compare: unmet, unmet: true},
		{name: "degrade", args: []string{"--ack", "object", "--on-unmet", "degrade"}, plain: "good", fua: "good", flush: "good", compare: "good", unmet: true, attention: attention},
		{name: "flush-error", args: []string{"--ack", "local", "--flush", "object", "--on-unmet", "error"}, plain: "good", fua: unmet, flush: unmet, compare: "good", unmet: true},
		{name: "local", args: []string{"--ack", "local", "--on-unmet", "error"}, plain: "good", fua: "good", flush: "good", compare: "good"},
		{name: "full-block", args: []string{"--ack", "local", "--on-unmet", "block", "--dirty-budget", "16MiB"}, plain: "busy", fua: "busy", flush: "good", compare: "busy", unmet: true},
		{name: "full-error", args: []string{"--ack", "local", "--on-unmet", "error", "--dirty-budget", "16MiB"}, plain: space, fua: space, flush: "good", compare: space, unmet: true},
		{name: "full-degrade", args: []string{"--ack", "local", "--on-unmet", "degrade", "--dirty-budget", "16MiB"}, plain: "busy", fua: "busy", flush: "good", compare: "busy", unmet: true},
	}
	for i, r := range rules {
		g.run(append([]string{"volume", "create", r.name, "--size", "32MiB", "--target", unmetTarget, "--lun", fmt.Sprint(i)}, r.args...)...)
	}
	session, err := initiator.Dial(t.Context(), g.options(overTCP, "iqn.2026-11.io.isergate:witness", unmetTarget))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(session.Kill)
	old, block := make([]byte, 4096), make([]byte, 4096)
	for i := range block {
		block[i] = byte(i + i>>8)
	}
	for i, r := range rules {
		l, err := session.OpenLUN(t.Context(), uint16(i))
		if err != nil {
			t.Fatal(err)
		}
		r.witness = witness{t, l}
		// Whatever is compared with is at hand while the bucket is away.
		if err := l.Write(t.Context(), 8, old, false); err != nil {
			t.Fatal(err)
		}
		if !r.witness.met() {
			t.Errorf("%s: the contract is not met at the beginning", r.name)
		}
	}
	bucket := g.dir + "/bucket"
	if err := os.Rename(bucket, bucket+".away"); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for _, r := range rules {
		wg.Go(func() {
			w := r.witness
			expect := func(what, want, got string) {
				if got != want {
					t.Errorf("%s: %s ends with %s, want %s", r.name, what, got, want)
				}
			}
			if strings.HasPrefix(r.name, "full-") {
				w.fill(block)
			}
			expect("WRITE", r.plain, w.ends(writeCDB(0), block))
			if r.attention != "" {
				expect("a command after the first that was degraded", r.attention, w.attention())
			}
			expect("the next command", "good", w.attention())
			expect("WRITE with FUA", r.fua, w.ends(writeCDB(8), block))
			expect("SYNCHRONIZE CACHE", r.flush, w.ends(flushCDB, nil))
			expect("COMPARE AND WRITE", r.compare, w.ends(compareCDB, slices.Concat(block, old)))
			if w.met() == r.unmet {
				t.Errorf("%s: VPD page C0h says that the contract is met: %v", r.name, !r.unmet)
			}
			if acked, object := w.log(); object > acked || r.behind() && object == acked {
				t.Errorf("%s: acked up to %d, in the bucket that is away up to %d", r.name, acked, object)
			}
		})
	}
	wg.Wait()
	var metric = func(volume string) string {
		return g.metric(fmt.Sprintf("isergate_volume_contract_met{volume=%q}", volume))
	}
	var marked []string
	for _, r := range rules {
		v := g.show(r.name)
		if v.ContractMet == r.unmet || (metric(r.name) == "0") != r.unmet {
			t.Errorf("%s: contract met: %v, metric %s", r.name, v.ContractMet, metric(r.name))
		}
		if r.unmet {
			marked = append(marked, r.name)
			if v.State != "degraded" || !strings.Contains(v.Reason, " is unavailable: ") || strings.HasPrefix(r.name, "full-") != strings.Contains(v.Reason, "the dirty budget or the journal is full") {
				t.Errorf("%s is %s: %s", r.name, v.State, v.Reason)
			}
		}
		events := strings.Join(g.eventsOf(r.name), "\n")
		if strings.Contains(events, "contract_unmet: ") != r.unmet || strings.Contains(events, "contract_degraded: ") != (r.attention != "") {
			t.Errorf("%s: events:\n%s", r.name, events)
		}
		if x := g.try("volume", "wait", r.name, "--level", "object", "--timeout", "10ms"); r.behind() != (x.code == exitFailed) {
			t.Errorf("%s: the barrier at `object`: %+v", r.name, x)
		}
	}
	slices.Sort(marked)
	if s := g.status(); !slices.Equal(s.ContractUnmet, marked) {
		t.Errorf("status lists %q, want %q", s.ContractUnmet, marked)
	}

	if err := os.Rename(bucket+".away", bucket); err != nil {
		t.Fatal(err)
	}
	g.run("drain")
	for _, r := range rules {
		g.until(r.name+" meets its contract", func() error {
			var v api.Volume
			if v = g.show(r.name); !v.ContractMet {
				return fmt.Errorf("%s: %s", v.State, v.Reason)
			}
			return nil
		})
		w := r.witness
		want := "good"
		if r.unmet { // every initiator learns that the contract holds again
			want = attention
		}
		if got := w.attention(); got != want {
			t.Errorf("%s: a command after the outage ends with %s, want %s", r.name, got, want)
		}
		for what, got := range map[string]string{"WRITE": w.ends(writeCDB(0), block), "WRITE with FUA": w.ends(writeCDB(8), block), "SYNCHRONIZE CACHE": w.ends(flushCDB, nil)} {
			if got != "good" {
				t.Errorf("%s: %s after the outage ends with %s", r.name, what, got)
			}
		}
		if !w.met() || metric(r.name) != "1" {
			t.Errorf("%s: the contract is not met after the outage", r.name)
		}
		// The interval is marked: from contract_unmet to contract_met, which says how long it was.
		events := strings.Join(g.eventsOf(r.name), "\n")
		if strings.Contains(events, "contract_met: the durability is met again after ") != r.unmet {
			t.Errorf("%s: events after the outage:\n%s", r.name, events)
		}
	}
	await(t, "the status lists no unmet contract", func() bool { return len(g.status().ContractUnmet) == 0 })
}
