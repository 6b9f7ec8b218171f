package scsi_test

import "testing"

func TestReadOnlyLUN(t *testing.T) {
	p := newTwoLUNs(t)
	_ = p.Unmap(0)
	_ = p.MapReadOnly(0, p.src.u)
	for _, op := range cdb("0a 2a aa 8a 2e ae 8e 89 8b 41 93 42 15 55 16 56 5f") {
		if got := p.do(t.Context(), 0, rw(op, 0, 0, 1), fill(512, 1), 0); got != "07/27/00" {
			t.Errorf("opcode %02x: %s", op, got)
		}
	}
	p.copy(p.list(segment{To: 1, Blocks: 8}), "good")
	p.copy(p.list(segment{From: 1, Blocks: 8}), "07/27/00")
	p.src.wantOn(p.src.b, rw(0x2A, 0, 0, 1), fill(512, 1), 0, "good") // not through that LUN
}
