package tcp_test

import (
	"testing"
	"time"

	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

func TestTargetSpeaksWhileWriteDataIsLate(t *testing.T) {
	r := newRig(t, func(_ *rig, o *iscsi.Options) { o.Heartbeat = time.Millisecond })
	c, data := r.ready(), pattern(1, 4096)
	itt := c.command(write16(0, 8), 0, data, 0)
	var r2t pdu.Header
	for beats := 0; beats < 5 || r2t.Opcode() != pdu.OpR2T; {
		switch h, _ := c.read(); {
		case h.Opcode() == pdu.OpR2T:
			r2t = h
		case h.Opcode() == pdu.OpNopIn && h.ITT() == pdu.ReservedTag && h.TTT() == pdu.ReservedTag:
			beats++
		default:
			t.Fatalf("%v instead of a heartbeat", h.String())
		}
	}
	c.dataOut(itt, r2t.TTT(), 0, data, len(data))
	h, _ := c.read()
	for h.Opcode() == pdu.OpNopIn {
		h, _ = c.read()
	}
	var response pdu.SCSIResponse
	if err := response.Decode(&h); err != nil || response.Status != 0 {
		t.Errorf("the write ends with %v: %v", h.String(), err)
	}
}
