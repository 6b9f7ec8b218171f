package scsi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

var (
	// ErrNotPersistence is in the error of DecodePersistence if the bytes begin neither VPD page C0h nor log page 36h.
	ErrNotPersistence = errors.New("scsi: neither VPD page C0h nor log page 36h")
	// ErrBadPersistence is in the error of DecodePersistence if they begin such a page, which is cut off, of a later version,
	// or says what cannot be.
	ErrBadPersistence = errors.New("scsi: invalid persistence page")
)

// persistenceTimeLimit is the year 10000 in milliseconds: times from then on have no text in RFC 3339.
const persistenceTimeLimit = 253402300800000

// Persistence is what the vendor-specific pages say of a unit: DESIGN.md has their layout.
type Persistence struct {
	Contract
	WriteCache bool // WCE
}

// DecodePersistence decodes VPD page C0h or log page 36h, header included, as a unit sends them. What follows the page is
// ignored, and so are log parameters that are not known; all of those that are known have to be there. Times have milliseconds.
func DecodePersistence(page []byte) (Persistence, error) {
	var p Persistence
	if len(page) < 2 {
		return p, fmt.Errorf("%w: %d bytes", ErrNotPersistence, len(page))
	}
	const saved = 0xC0                                       // DS and SPF of a log page
	isVPD := page[1] == vpdPersistence && page[0]&^0xE0 == 0 // the peripheral qualifier may say anything
	if isLog := page[0]&^saved == logPagePersistence && page[1] == 0; !isVPD && !isLog {
		return p, fmt.Errorf("%w: it begins with %02x %02x", ErrNotPersistence, page[0], page[1])
	}
	if len(page) < 4 {
		return p, fmt.Errorf("%w: it is truncated, %d bytes", ErrBadPersistence, len(page))
	}
	n := int(binary.BigEndian.Uint16(page[2:]))
	if len(page)-4 < n {
		return p, fmt.Errorf("%w: it is truncated, %d bytes of %d", ErrBadPersistence, len(page), 4+n)
	}
	body := page[4 : 4+n]
	if isVPD {
		return p, p.decodeVPD(body)
	}
	return p, p.decodeLog(body)
}

func (p *Persistence) decodeVPD(b []byte) error {
	if len(b) > 0 && b[0] != persistenceVersion {
		return fmt.Errorf("%w: VPD page C0h of version %d, only version %d is supported", ErrBadPersistence, b[0], persistenceVersion)
	}
	if len(b) < persistenceLen {
		return fmt.Errorf("%w: VPD page C0h of length %d, not %d", ErrBadPersistence, len(b), persistenceLen)
	}
	if err := p.decodePolicy(b[1:5]); err != nil {
		return err
	}
	p.Epoch, p.Generation = binary.BigEndian.Uint64(b[12:]), binary.BigEndian.Uint64(b[20:])
	for i, w := range p.watermarks() {
		if err := w.decode(b[28+16*i:]); err != nil {
			return err
		}
	}
	return nil
}

func (p *Persistence) decodeLog(b []byte) error {
	marks := p.watermarks()
	missing := map[uint16]int{logPolicy: 4, logEpoch: 8, logGeneration: 8, logAcked: 16, logLocal: 16, logQuorum: 16, logObject: 16} // length of each value
	for len(b) > 0 {
		if len(b) < 4 || len(b)-4 < int(b[3]) {
			return fmt.Errorf("%w: a log parameter is truncated", ErrBadPersistence)
		}
		code, value := binary.BigEndian.Uint16(b), b[4:4+int(b[3])]
		b = b[4+len(value):]
		length, known := missing[code]
		if !known {
			continue
		}
		delete(missing, code)
		if len(value) < length {
			return fmt.Errorf("%w: log parameter %04xh has %d bytes", ErrBadPersistence, code, len(value))
		}
		switch code {
		case logPolicy:
			if err := p.decodePolicy(value); err != nil {
				return err
			}
		case logEpoch:
			p.Epoch = binary.BigEndian.Uint64(value)
		case logGeneration:
			p.Generation = binary.BigEndian.Uint64(value)
		default:
			if err := marks[code-logAcked].decode(value); err != nil {
				return err
			}
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%w: %d log parameters are missing", ErrBadPersistence, len(missing))
	}
	return nil
}

// decodePolicy takes acknowledge level, flush level, on-unmet and flags.
func (p *Persistence) decodePolicy(b []byte) error {
	p.Ack, p.Flush, p.OnUnmet = Level(b[0]), Level(b[1]), b[2]
	p.Met, p.WriteCache = b[3]&persistenceMet != 0, b[3]&persistenceWriteCache != 0
	if p.Ack < LevelMemory || p.Flush > LevelObject || p.Flush < p.Ack || p.OnUnmet > 2 {
		return fmt.Errorf("%w: no policy: % x", ErrBadPersistence, b[:4])
	}
	return nil
}

func (p *Persistence) watermarks() [4]*Watermark {
	return [...]*Watermark{&p.Acked, &p.Local, &p.Quorum, &p.Object}
}

func (w *Watermark) decode(b []byte) error {
	*w = Watermark{LSN: binary.BigEndian.Uint64(b)}
	ms := binary.BigEndian.Uint64(b[8:])
	if ms >= persistenceTimeLimit {
		return fmt.Errorf("%w: a watermark's time is %d ms since 1970, after the year 9999", ErrBadPersistence, ms)
	}
	if ms > 0 {
		w.Time = time.UnixMilli(int64(ms)).UTC()
	}
	return nil
}
