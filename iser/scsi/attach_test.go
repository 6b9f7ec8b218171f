package scsi_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// countingTracker gives one answer for every initiator.
type countingTracker struct {
	known                      scsi.Attachment
	lookups, attaches, refusal int
}

func (c *countingTracker) Attachment(context.Context, scsi.Nexus) scsi.Attachment {
	c.lookups++
	return c.known
}
func (c *countingTracker) Attach(context.Context, scsi.Nexus) { c.attaches++ }
func (c *countingTracker) Refused(scsi.Nexus)                 { c.refusal++ }

const notSupported = "05/25/00"

// What programs send, with CDBs separated by commas.
const (
	sendTUR      = "000000000000,"
	sendCapacity = "9E10 0000000000000000 00000020 0000,"
	sendRead     = "2800 00000000 00 0001 00,"
	linuxRescan  = "120100000400,120100000D00,120180000400,120180002800,120183000400,12018300C000," + sendTUR + sendCapacity
	linuxScan    = "120000002400,120000006000," + linuxRescan
	sgInq        = "120000002400,120000006000,12010000FC00,12018000FC00,"
	sgInqID      = "12010000FC00,12018300FC00,"
	scsiID       = "12000000FE00,12010000FE00,12018000FE00,12018300FE00,"
	multipathd   = sendTUR + "A30A 00000000 00001000 0000,120183100000,"
	qemuOpen     = sendTUR + "120000004000,1A083F00FF00," + sendCapacity
)

// send runs commands, repeats each after unit attentions, and returns how the last one ends.
func send(v *scsi.Inventory, n scsi.Nexus, lun uint16, cdbs string) (got string) {
	for c := range strings.SplitSeq(strings.TrimSuffix(cdbs, ","), ",") {
		for got = "06/"; strings.HasPrefix(got, "06/"); {
			got, _ = onLUN(v, n, scsi.EncodeLUN(lun), cdb(c), 4096)
		}
	}
	return got
}

func trackedLUN(t *testing.T, u *scsi.LogicalUnit, known scsi.Attachment) (*scsi.Inventory, *countingTracker) {
	v, tracker := scsi.NewInventory(), &countingTracker{known: known}
	if err := v.Add(scsi.LUN{Unit: u, Tracker: tracker}); err != nil {
		t.Fatal(err)
	}
	v.NexusEstablished(nexus("a"))
	return v, tracker
}

func TestWhatAttachesADisk(t *testing.T) {
	const stale, unknown = scsi.AttachedElsewhere, scsi.AttachedUnknown
	for _, c := range []struct {
		name     string
		known    scsi.Attachment
		cdbs     string
		attaches bool
	}{
		{"scan", stale, linuxScan, true},
		{"scan after refusals and tools", stale, sendRead + sgInq + linuxRescan + scsiID + linuxScan, true},
		{"QEMU", stale, qemuOpen, true},
		{"firmware", unknown, sendTUR + sendCapacity, true},
		{"capacity after a refusal", unknown, sendRead + sendCapacity, false},
		{"I/O at once", unknown, sendTUR, false},
		{"rescan", stale, linuxRescan, false},
		{"partition reread", stale, sendTUR + sendCapacity, false},
		{"multipathd", stale, multipathd + multipathd, false},
		{"sg_inq", stale, sgInq + sgInqID, false},
		{"sg_inq and sg_readcap", stale, sgInq + sendCapacity, false},
		{"sg_inq and rescan", stale, sgInq + sgInqID + linuxRescan, false},
		{"scsi_id and partition reread", stale, scsiID + sendTUR + sendCapacity, false},
		{"rescans with scsi_id between", stale, linuxRescan + scsiID + linuxRescan, false},
		{"I/O through the old device after INQUIRY", stale, "120000002400," + sendRead + linuxRescan, false},
		{"truncated INQUIRY", stale, "1200," + sendCapacity, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			v, tracker := trackedLUN(t, newUnit(t, 1), c.known)
			want, attaches := notSupported, 0
			if c.attaches {
				want, attaches = "good", 1
			}
			got := send(v, nexus("a"), 0, c.cdbs+sendRead+sendRead)
			if got != want || tracker.attaches != attaches || tracker.lookups != 1 || tracker.refusal > 1 {
				t.Errorf("read ends with %s, want %s; %+v", got, want, *tracker)
			}
			if got := send(v, nexus("a"), 0, sendTUR); got != want {
				t.Errorf("TEST UNIT READY ends with %s, want %s", got, want)
			}
			v.NexusLost(nexus("a"), scsi.SessionReinstated)
			if send(v, nexus("a"), 0, sendRead); tracker.lookups != 2 {
				t.Error("a reinstated session is not looked up")
			}
		})
	}
}

// Of all opcodes, only those that describe the LUN reach a unit or its owner.
func TestStaleSessionIsRefusedEverything(t *testing.T) {
	for _, away := range []bool{false, true} {
		d := &distant{away: away}
		r := newRig(t, scsitest.NewMedium(100, 512), func(o *scsi.Options) { o.Elsewhere = d })
		r.u.NexusLost(r.a, scsi.SessionClosed)
		v, _ := trackedLUN(t, r.u, scsi.AttachedElsewhere)
		send(v, r.a, 0, sendRead)
		for opcode := range 256 {
			for action := range byte(32) {
				c := make([]byte, 16)
				c[0], c[1] = byte(opcode), action
				got, _ := onLUN(v, r.a, 0, c, 512)
				describes := bytes.IndexByte([]byte{0x03, 0x12, 0x84, 0xA0, 0xA3}, c[0]) >= 0
				if !describes && !strings.HasPrefix(got, "05/2") && !strings.HasPrefix(got, "06/") || len(d.told) > 0 {
					t.Fatalf("CDB % x ends with %s; %d commands were forwarded", c, got, len(d.told))
				}
			}
		}
	}
}

// sg_xcopy takes the NAA from whatever is behind the old device now.
func TestCopyWithStaleLUN(t *testing.T) {
	p := newTwoLUNs(t)
	p.NexusEstablished(p.src.a)
	if p.Unmap(1) != nil || p.Add(scsi.LUN{Number: 1, Unit: p.dst.u, Tracker: &countingTracker{known: scsi.AttachedElsewhere}}) != nil {
		t.Fatal("not mapped")
	}
	send(p.Inventory, p.src.a, 0, sendTUR)
	source := bytes.Clone(p.src.m.Bytes())
	p.copy(p.list(segment{To: 1, Blocks: 8}), "0A/0D/01")
	p.copy(p.list(segment{From: 1, Blocks: 1}), "0A/0D/01")
	if !bytes.Equal(p.dst.m.Bytes(), make([]byte, 4<<20)) || !bytes.Equal(p.src.m.Bytes(), source) {
		t.Error("a refused copy has written")
	}
	send(p.Inventory, p.src.a, 1, linuxScan)
	p.copy(p.list(segment{To: 1, Blocks: 8}), "good")
}
