package iser

import (
	"errors"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/rdma"
)

func TestMissingImmediateDataNamesLibiscsi(t *testing.T) {
	for _, c := range []struct {
		op    pdu.Opcode
		sent  int
		named bool
	}{{pdu.OpSCSICommand, 0, true}, {pdu.OpSCSICommand, 100, false}, {pdu.OpDataOut, 0, false}} {
		b := make([]byte, headerLen+pdu.HeaderLen+c.sent)
		b[0], b[headerLen], b[headerLen+6] = byte(opControl)<<4, byte(c.op), 2 // announces 512 bytes
		conn := &Conn{limit: 8192, buffers: []buffer{{sge: [1]rdma.SGE{{Buf: b}}}}}
		if _, err := conn.message(0, len(b)); !errors.Is(err, iscsi.ErrFormat) || strings.Contains(err.Error(), "libiscsi") != c.named {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
