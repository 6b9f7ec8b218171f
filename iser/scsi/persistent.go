package scsi

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"strings"

	"github.com/isergate/isergate/iser/internal/iscsiname"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// ReservationKeeper keeps the persistent reservations of a logical unit outside of it.
type ReservationKeeper interface {
	// KeepReservations returns when s is kept: with s.APTPL so that it survives a loss of power, else as long as the logical unit has power,
	// on whichever node. The unit calls it before s is in force, once at a time, and then answers the initiator. After an error
	// it goes on with what was in force; LoadReservations is for who learns that s was kept nevertheless.
	KeepReservations(ctx context.Context, s reservation.State) error
}

// port names a nexus for ever.
func (n Nexus) port() reservation.Nexus {
	return reservation.Nexus{Initiator: reservation.PortName(iscsiname.Normalize(n.InitiatorName), n.ISID), Target: n.TargetName, Port: n.PortalGroup}
}

// Reservations returns the persistent reservations in force. The value is shared: it must not be written to.
func (u *LogicalUnit) Reservations() reservation.State {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.persistent
}

// LoadReservations puts persistent reservations in force that were kept: at a start, or when another node has changed them. Kept returns them; it is
// called while the unit keeps none itself, so that what it returns is not older than what is in force. Nobody is told.
func (u *LogicalUnit) LoadReservations(kept func() reservation.State) {
	u.persistMu.Lock()
	defer u.persistMu.Unlock()
	u.enforce(normalizeRegistrants(kept()), nil)
}

// normalizeRegistrants returns s with normalized initiator names. The first release stored eui. and
// naa. names as hosts sent them. If a port registered under two spellings, the holder is kept.
func normalizeRegistrants(s reservation.State) reservation.State {
	stored := s.Registrants
	s.Registrants = nil
	index := make(map[reservation.Nexus]int, len(stored))
	for _, r := range stored {
		if name, isid, ok := reservation.SplitPortName(r.Initiator); ok {
			r.Initiator = reservation.PortName(iscsiname.Normalize(name), isid)
		}
		if i, seen := index[r.Nexus]; !seen {
			index[r.Nexus] = len(s.Registrants)
			s.Registrants = append(s.Registrants, r)
		} else if r.Holder {
			s.Registrants[i] = r
		}
	}
	return s
}

// ClearReservations removes the persistent reservation and all registrations, as PERSISTENT RESERVE OUT with CLEAR does, for an operator
// whose initiators cannot. It returns what there was.
func (u *LogicalUnit) ClearReservations(ctx context.Context) (reservation.State, error) {
	var was reservation.State
	_, err := u.changeReservations(ctx, func(s reservation.State) (reservation.Effect, error) {
		was = s
		return s.Cleared(), nil
	})
	return was, err
}

// changeReservations keeps what change makes of the persistent reservations, and then puts it in force.
func (u *LogicalUnit) changeReservations(ctx context.Context, change func(reservation.State) (reservation.Effect, error)) (reservation.Effect, error) {
	WillWait(ctx)
	u.persistMu.Lock()
	defer u.persistMu.Unlock()
	old := u.Reservations()
	e, err := change(old)
	if err != nil || e.State.Equal(old) {
		return e, err
	}
	if u.opt.Reservations != nil {
		if err := u.opt.Reservations.KeepReservations(ctx, e.State); err != nil {
			return reservation.Effect{}, err
		}
	}
	u.enforce(e.State, e.Notices)
	return e, nil
}

// enforce puts s in force. Commands that were checked before go on.
func (u *LogicalUnit) enforce(s reservation.State, notices []reservation.Notice) {
	due := make(map[reservation.Nexus]reservation.Reason, len(notices))
	for _, n := range notices {
		due[n.Nexus] = n.Reason
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.persistent = s
	for n, state := range u.nexuses {
		port := n.port()
		state.restricted = s.Restricts(port)
		if reason, ok := due[port]; ok {
			state.raise(attention{ascParameters, uint8(reason)})
			delete(due, port)
		}
	}
	if u.missed == nil { // those that are connected to other nodes may not have come here yet
		u.missed = due
	} else {
		maps.Copy(u.missed, due)
	}
}

// Lengths of the parameter list of PERSISTENT RESERVE OUT. The longest is that of REGISTER AND MOVE, whose TransportID has at most 228 bytes by
// the standard; the rest is for lists that are refused for what they ask, not for their length.
const (
	reserveOutLen    = 24
	maxReserveOutLen = 4096
)

// persistentReserveOut is PERSISTENT RESERVE OUT (SPC-4, 6.16).
func persistentReserveOut(ctx context.Context, c *call) Result {
	n := binary.BigEndian.Uint32(c.cdb[5:])
	if n > maxReserveOutLen {
		return c.fail(faultListLength)
	}
	list, res, ok := c.parameterList(ctx, int(n))
	if !ok {
		return res
	}
	r, f, ok := decodeReserveOut(c.cdb, list)
	if ok && r.Action == reservation.RegisterAndMove && portGroup(c.unit.opt.PortGroups(c.nexus), r.Destination.Port) == nil {
		f, ok = invalidParameter(18, -1), false
	}
	if ok && r.APTPL && c.unit.opt.Reservations == nil {
		f, ok = invalidParameter(20, 0), false
	}
	if ok {
		res = c.reserveOut(ctx, r)
	} else {
		res = c.fail(f)
	}
	res.DataOut = int64(n)
	return res
}

func (c *call) reserveOut(ctx context.Context, r reservation.Request) Result {
	u, me := c.unit, c.nexus.port()
	r.Destination.Target = me.Target
	e, err := u.changeReservations(ctx, func(s reservation.State) (reservation.Effect, error) {
		u.mu.Lock()
		defer u.mu.Unlock()
		if u.reserved { // by RESERVE, since the command was checked
			return reservation.Effect{}, reservation.ErrConflict
		}
		return s.Apply(me, r)
	})
	if errors.Is(err, reservation.ErrConflict) {
		return Result{Status: ReservationConflict}
	}
	if errors.Is(err, reservation.ErrFull) {
		u.opt.Logger.Warn("registration refused: too many registrants", "initiator", c.nexus.InitiatorName, "limit", reservation.MaxRegistrants)
	}
	for _, known := range reservationFaults {
		if errors.Is(err, known.err) {
			return c.fail(known.fault)
		}
	}
	if err == nil && len(e.Abort) > 0 {
		err = u.abortPreempted(ctx, c, e.Abort)
	}
	if err != nil {
		return c.failErr(ctx, err)
	}
	return Result{}
}

// reservationFaults are what errors of reservation.State.Apply become.
var reservationFaults = []struct {
	err   error
	fault fault
}{
	{reservation.ErrScope, invalidCDB(2, 7)},
	{reservation.ErrType, invalidCDB(2, 3)},
	{reservation.ErrNothingToMove, invalidCDB(1, 4)},
	{reservation.ErrActionKey, invalidParameter(8, -1)},
	{reservation.ErrDestination, invalidParameter(reserveOutLen, -1)},
	{reservation.ErrRelease, newFault(IllegalRequest, 0x26, 0x04)},
	{reservation.ErrFull, newFault(IllegalRequest, 0x55, 0x04)},
}

// abortPreempted aborts the commands of some nexuses (TASK ABORTED, as TAS is set), but not the one that asks for it, and returns when they have
// ended, or with ctx. What the nexuses prevented is allowed again.
func (u *LogicalUnit) abortPreempted(ctx context.Context, c *call, ports []reservation.Nexus) error {
	preempted := make(map[reservation.Nexus]bool, len(ports))
	for _, p := range ports {
		preempted[p] = true
	}
	victims := make(map[Nexus]bool, len(ports))
	u.mu.Lock()
	for n, s := range u.nexuses {
		if preempted[n.port()] {
			victims[n], s.prevents = true, false
		}
	}
	u.mu.Unlock()
	return waitAll(ctx, u.abort(func(t *task) bool { return victims[t.nexus] && t != &c.task }))
}

// decodeReserveOut reads a PERSISTENT RESERVE OUT command:
//
//	byte   basic list                      REGISTER AND MOVE
//	0-7    reservation key                 the same
//	8-15   service action reservation key  the same
//	16-19  obsolete                        17: UNREG 02h, APTPL 01h; 18-19: relative target port
//	20     SPEC_I_PT 08h, ALL_TG_PT 04h, APTPL 01h
//	20-23                                  length of the TransportID
//	24-    only with SPEC_I_PT             TransportID
//
// SPEC_I_PT and ALL_TG_PT are not supported.
func decodeReserveOut(cdb, list []byte) (r reservation.Request, f fault, ok bool) {
	const specIPT, allTGPT, aptpl, unreg = 0x08, 0x04, 0x01, 0x02
	r = reservation.Request{Action: reservation.Action(cdb[1] & serviceActionMask), Scope: cdb[2] >> 4, Type: reservation.Type(cdb[2] & 0x0F)}
	if len(list) < reserveOutLen {
		return r, faultListLength, false
	}
	r.Key, r.ActionKey = binary.BigEndian.Uint64(list), binary.BigEndian.Uint64(list[8:])
	if r.Action == reservation.RegisterAndMove {
		r.APTPL, r.Unregister = list[17]&aptpl != 0, list[17]&unreg != 0
		r.Destination.Port = binary.BigEndian.Uint16(list[18:])
		if length := binary.BigEndian.Uint32(list[20:]); uint64(length) > uint64(len(list)-reserveOutLen) {
			return r, faultListLength, false
		} else if r.Destination.Initiator, ok = decodeTransportID(list[reserveOutLen:][:length]); !ok {
			return r, invalidParameter(reserveOutLen, -1), false
		}
		return r, fault{}, true
	}
	registers := r.Action == reservation.Register || r.Action == reservation.RegisterAndIgnore
	switch {
	case list[20]&specIPT != 0:
		return r, invalidParameter(20, 3), false
	case len(list) != reserveOutLen:
		return r, faultListLength, false
	case registers && list[20]&allTGPT != 0:
		return r, invalidParameter(20, 2), false
	}
	r.APTPL = registers && list[20]&aptpl != 0
	return r, fault{}, true
}

// A TransportID of iSCSI (SPC-4, 7.6.4.6) is 45h, which says that it names a port, a reserved byte, the length of what follows, and the port's name with
// zeros behind it: at least 20 bytes, and a multiple of four.
const (
	transportPort  = 0x40 | iscsiProtocol
	minTransportID = 20
)

// decodeTransportID returns the name of an initiator port in the form in which nexuses have it.
func decodeTransportID(b []byte) (string, bool) {
	if len(b) < 4+minTransportID || b[0] != transportPort {
		return "", false
	}
	length := int(binary.BigEndian.Uint16(b[2:]))
	if length < minTransportID || length%4 != 0 || length > len(b)-4 {
		return "", false
	}
	text, _, ended := strings.Cut(string(b[4:][:length]), "\x00")
	name, isid, ok := reservation.SplitPortName(text)
	return reservation.PortName(iscsiname.Normalize(name), isid), ok && ended
}

func appendTransportID(b []byte, port string) []byte {
	length := max((len(port)+4)/4*4, minTransportID)
	b = append(b, transportPort, 0, byte(length>>8), byte(length))
	return append(append(b, port...), make([]byte, length-len(port))...)
}

// persistentReserveIn is PERSISTENT RESERVE IN (SPC-4, 6.15) of one service action.
func persistentReserveIn(describe func(*LogicalUnit, reservation.State) []byte) func(context.Context, *call) Result {
	return func(ctx context.Context, c *call) Result {
		return c.reply(ctx, describe(c.unit, c.unit.Reservations()), int64(binary.BigEndian.Uint16(c.cdb[7:])))
	}
}

// withLength puts PRGENERATION and the length of what follows in front.
func withLength(s reservation.State, body []byte) []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 8+len(body)), s.Generation)
	return append(binary.BigEndian.AppendUint32(b, uint32(len(body))), body...)
}

func readKeys(_ *LogicalUnit, s reservation.State) []byte {
	var keys []byte
	for _, r := range s.Registrants {
		keys = binary.BigEndian.AppendUint64(keys, r.Key)
	}
	return withLength(s, keys)
}

func readReservation(_ *LogicalUnit, s reservation.State) []byte {
	if s.Type == reservation.None {
		return withLength(s, nil)
	}
	b := binary.BigEndian.AppendUint64(nil, s.Key())
	return withLength(s, append(b, 0, 0, 0, 0, 0, byte(s.Type), 0, 0)) // scope 0: the logical unit
}

func reportCapabilities(u *LogicalUnit, s reservation.State) []byte {
	const (
		crh, ptplC = 0x10, 0x01
		tmv, ptplA = 0x80, 0x01
		// allowCommands 3: TEST UNIT READY passes every reservation; MODE SENSE, READ DEFECT DATA and REPORT SUPPORTED … pass write exclusive ones.
		allowCommands = 3 << 4
	)
	b := []byte{0, 8, crh, tmv | allowCommands, 0, 0, 0, 0}
	if u.opt.Reservations != nil {
		b[2] |= ptplC
	}
	if s.APTPL {
		b[3] |= ptplA
	}
	for _, t := range reservation.Types {
		b[4+t/8] |= 1 << (t % 8)
	}
	return b
}

func readFullStatus(_ *LogicalUnit, s reservation.State) []byte {
	const holder = 0x01
	var b []byte
	for _, r := range s.Registrants {
		var flags, scopeType byte
		if r.Holder {
			flags, scopeType = holder, byte(s.Type)
		}
		b = binary.BigEndian.AppendUint64(b, r.Key)
		b = append(b, 0, 0, 0, 0, flags, scopeType, 0, 0, 0, 0)
		b = binary.BigEndian.AppendUint16(b, r.Port)
		id := appendTransportID(nil, r.Initiator)
		b = binary.BigEndian.AppendUint32(b, uint32(len(id)))
		b = append(b, id...)
	}
	return withLength(s, b)
}
