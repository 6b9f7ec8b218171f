package testsite

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/internal/network/simnet"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// simCommandTimeout is that of Linux's SCSI layer.
const simCommandTimeout = 30 * time.Second

// guestLogins numbers the ISIDs of guests.
var guestLogins atomic.Uint32

// simHost is an iSCSI initiator. All its sessions have the same name.
type simHost struct {
	w    *SimWorld
	Name string
	Chap *iscsiclient.CHAP
	ISER *iscsiclient.ISER // nil for TCP
	// Guest gives each login another ISID, as QEMU does. Otherwise all have the same.
	Guest bool
	net   *simnet.Interface
}

func (w *SimWorld) NewHost(name string) *simHost {
	return &simHost{w: w, Name: name, net: w.Net.NewInterface()}
}

// Suspend holds back all that the host sends and receives, as a dead path does, until it ends.
func (h *simHost) Suspend(on bool) { h.net.Suspend(on) }

// SimSession is a host's session with a target. It never reconnects by itself.
type SimSession struct {
	Host    *simHost
	target  string
	current *iscsiclient.Session
}

func (h *simHost) Login(n *SimNode, target string) (*SimSession, error) {
	s := &SimSession{Host: h, target: target}
	if err := s.Reconnect(n); err != nil {
		return nil, err
	}
	h.w.T.Cleanup(s.Close)
	return s, nil
}

// Reconnect logs in again at any node, as when a portal's address moves. It sends no SCSI command.
func (s *SimSession) Reconnect(n *SimNode) error {
	s.Close()
	h, isid := s.Host, pdu.ISID{0x80, 5: 1}
	if h.Guest {
		binary.BigEndian.PutUint32(isid[1:], guestLogins.Add(1)<<8)
		isid[5] = 0
	}
	next, err := iscsiclient.Dial(h.w.T.Context(), iscsiclient.Options{
		Portal: n.Net.Address(simnet.PortalPort), DialContext: h.net.DialContext, InitiatorName: h.Name, TargetName: s.target,
		ISID: isid, CHAP: h.Chap, ISER: h.ISER, QueueDepth: 8, PingInterval: -1,
	})
	if err == nil {
		s.current = next
	}
	return err
}

func (s *SimSession) Close() {
	if s.current != nil {
		_ = s.current.Close()
	}
}

// SimDisk is a LUN as the host saw it when it attached it. Offsets and sizes are in bytes.
type SimDisk struct {
	Session         *SimSession
	lun             uint16
	NAA             string
	blockSize, size int64
}

// Attach identifies the disk at a LUN, as a host's scan does.
func (s *SimSession) Attach(lun int) (*SimDisk, error) {
	d := &SimDisk{Session: s, lun: uint16(lun)}
	standard, page, capacity := make([]byte, 96), make([]byte, 1024), make([]byte, 32)
	err := d.Command([]byte{0x12, 0, 0, 0, 96, 0}, nil, standard)
	if err == nil {
		err = d.Command([]byte{0x12, 1, 0x83, 4, 0, 0}, nil, page)
	}
	if err == nil {
		err = d.Command([]byte{0x9e, 0x10, 13: 32, 15: 0}, nil, capacity)
	}
	if err != nil {
		return nil, err
	}
	d.blockSize = int64(binary.BigEndian.Uint32(capacity[8:]))
	d.size = int64(binary.BigEndian.Uint64(capacity)+1) * d.blockSize
	for list := page[4:][:binary.BigEndian.Uint16(page[2:])]; len(list) > 0; list = list[4+int(list[3]):] {
		if list[1]&0x3f == 3 { // the NAA designator of the logical unit
			d.NAA = hex.EncodeToString(list[4:][:list[3]])
			return d, nil
		}
	}
	return nil, fmt.Errorf("LUN %d has no NAA designator", lun)
}

// Command repeats a command after a unit attention, and while the unit is busy or becoming ready.
// initiator.LUN would not do, because it cannot move to a new session without sending commands.
func (d *SimDisk) Command(cdb, out, in []byte) error {
	ctx, cancel := context.WithTimeout(d.Session.Host.w.T.Context(), simCommandTimeout)
	defer cancel()
	for {
		response, err := d.Session.current.Execute(ctx, d.lun, cdb, out, in)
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

func (d *SimDisk) Cdb16(op byte, off int64, length int) []byte {
	cdb := []byte{op, 15: 0}
	binary.BigEndian.PutUint64(cdb[2:], uint64(off/d.blockSize))
	binary.BigEndian.PutUint32(cdb[10:], uint32(int64(length)/d.blockSize))
	return cdb
}

func (d *SimDisk) Read(off int64, length int) ([]byte, error) {
	p := make([]byte, length)
	return p, d.Command(d.Cdb16(0x88, off, length), nil, p)
}

func (d *SimDisk) Write(off int64, p []byte, fua bool) error {
	cdb := d.Cdb16(0x8a, off, len(p))
	if fua {
		cdb[1] = 0x08
	}
	return d.Command(cdb, p, nil)
}

func (d *SimDisk) Flush() error { return d.Command(d.Cdb16(0x91, 0, 0), nil, nil) }

const (
	IQN       = "iqn.2026-11.com.example:t"
	Initiator = "iqn.2026-11.com.example:i"
)

const (
	SimPrefix = "iqn.2026-11.com.example:"
	SimSecret = "a secret of 22 letters"
)
