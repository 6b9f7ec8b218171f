package gateway

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/isergate/isergate/internal/network/simnet"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// simCommandTimeout is that of Linux's SCSI layer.
const simCommandTimeout = 30 * time.Second

// simHost is an iSCSI initiator. All its sessions have the same name and ISID.
type simHost struct {
	w    *simWorld
	name string
	chap *iscsiclient.CHAP
	net  *simnet.Interface
}

func (w *simWorld) newHost(name string) *simHost {
	return &simHost{w: w, name: name, net: w.net.NewInterface()}
}

// simSession is a host's session with a target. It never reconnects by itself.
type simSession struct {
	host    *simHost
	target  string
	current *iscsiclient.Session
}

func (h *simHost) login(n *simNode, target string) (*simSession, error) {
	s := &simSession{host: h, target: target}
	if err := s.reconnect(n); err != nil {
		return nil, err
	}
	h.w.t.Cleanup(s.close)
	return s, nil
}

// reconnect logs in again at any node, as when a portal's address moves. It sends no SCSI command.
func (s *simSession) reconnect(n *simNode) error {
	s.close()
	h := s.host
	next, err := iscsiclient.Dial(h.w.t.Context(), iscsiclient.Options{
		Portal: n.net.Address(simnet.PortalPort), DialContext: h.net.DialContext, InitiatorName: h.name, TargetName: s.target,
		ISID: pdu.ISID{0x80, 5: 1}, CHAP: h.chap, QueueDepth: 8, PingInterval: -1,
	})
	if err == nil {
		s.current = next
	}
	return err
}

func (s *simSession) close() {
	if s.current != nil {
		_ = s.current.Close()
	}
}

// simDisk is a LUN as the host saw it when it attached it. Offsets and sizes are in bytes.
type simDisk struct {
	session         *simSession
	lun             uint16
	naa             string
	blockSize, size int64
}

// attach identifies the disk at a LUN, as a host's scan does.
func (s *simSession) attach(lun int) (*simDisk, error) {
	d := &simDisk{session: s, lun: uint16(lun)}
	standard, page, capacity := make([]byte, 96), make([]byte, 1024), make([]byte, 32)
	err := d.command([]byte{0x12, 0, 0, 0, 96, 0}, nil, standard)
	if err == nil {
		err = d.command([]byte{0x12, 1, 0x83, 4, 0, 0}, nil, page)
	}
	if err == nil {
		err = d.command([]byte{0x9e, 0x10, 13: 32, 15: 0}, nil, capacity)
	}
	if err != nil {
		return nil, err
	}
	d.blockSize = int64(binary.BigEndian.Uint32(capacity[8:]))
	d.size = int64(binary.BigEndian.Uint64(capacity)+1) * d.blockSize
	for list := page[4:][:binary.BigEndian.Uint16(page[2:])]; len(list) > 0; list = list[4+int(list[3]):] {
		if list[1]&0x3f == 3 { // the NAA designator of the logical unit
			d.naa = hex.EncodeToString(list[4:][:list[3]])
			return d, nil
		}
	}
	return nil, fmt.Errorf("LUN %d has no NAA designator", lun)
}

// command repeats a command after a unit attention, and while the unit is busy or becoming ready.
// initiator.LUN would not do, because it cannot move to a new session without sending commands.
func (d *simDisk) command(cdb, out, in []byte) error {
	ctx, cancel := context.WithTimeout(d.session.host.w.t.Context(), simCommandTimeout)
	defer cancel()
	for {
		response, err := d.session.current.Execute(ctx, d.lun, cdb, out, in)
		if err != nil {
			return err
		}
		err = response.Err()
		switch s, ok := err.(*iscsiclient.StatusError); {
		case !ok, ctx.Err() != nil:
			return err
		case s.Sense.Key == iscsiclient.KeyUnitAttention:
			time.Sleep(time.Millisecond)
		case s.Status == iscsiclient.Busy, s.Status == iscsiclient.TaskSetFull,
			s.Sense.Is(iscsiclient.KeyNotReady, 4, 1), s.Sense.Is(iscsiclient.KeyNotReady, 4, 0x0a):
			time.Sleep(250 * time.Millisecond)
		default:
			return err
		}
	}
}

func (d *simDisk) cdb16(op byte, off int64, length int) []byte {
	cdb := []byte{op, 15: 0}
	binary.BigEndian.PutUint64(cdb[2:], uint64(off/d.blockSize))
	binary.BigEndian.PutUint32(cdb[10:], uint32(int64(length)/d.blockSize))
	return cdb
}

func (d *simDisk) read(off int64, length int) ([]byte, error) {
	p := make([]byte, length)
	return p, d.command(d.cdb16(0x88, off, length), nil, p)
}

func (d *simDisk) write(off int64, p []byte, fua bool) error {
	cdb := d.cdb16(0x8a, off, len(p))
	if fua {
		cdb[1] = 0x08
	}
	return d.command(cdb, p, nil)
}

func (d *simDisk) flush() error { return d.command(d.cdb16(0x91, 0, 0), nil, nil) }
