package diskimage

import (
	"context"
	"crypto/sha256"
	"io"
	"time"
)

// Delta is the format of WriteDelta: what differs between a disk and a volume. It is a sequence of
// records in ascending order. Integers are big-endian.
//
//	kind: 1 | offset: 8 | length: 8 | data, if the kind is DeltaData
//
// A record begins at a multiple of DeltaBlock, and stays within one DeltaPage. Data is padded with
// zeros to whole blocks by the receiver.
const Delta = "delta"

// Disks are compared in blocks, whose digests travel in pages. Both sizes are in bytes of the disk.
const (
	DeltaBlock = 64 << 10
	DeltaPage  = 512 << 20
)

// DeltaKind says what a DeltaRecord means.
type DeltaKind byte

// The kinds of record.
const (
	DeltaData     DeltaKind = 'D' // the range holds the data
	DeltaZero     DeltaKind = 'Z' // the range holds zeros
	DeltaProgress DeltaKind = 'P' // the disk has been compared up to the offset
	DeltaEnd      DeltaKind = 'E' // the offset is the size of the disk, and no record follows
)

// DeltaRecord is one record of a Delta.
type DeltaRecord struct {
	Kind           DeltaKind
	Offset, Length int64
	Data           []byte
}

// End returns the offset behind the record.
func (r DeltaRecord) End() int64 { return r.Offset + r.Length }

// WriteDeltaRecord writes one record.
func WriteDeltaRecord(w io.Writer, r DeltaRecord) error {
	_, err := w.Write(be.AppendUint64(be.AppendUint64([]byte{byte(r.Kind)}, uint64(r.Offset)), uint64(r.Length)))
	if err == nil && len(r.Data) > 0 {
		_, err = w.Write(r.Data)
	}
	return err
}

// DeltaReader reads the records of a Delta, and checks their limits and order.
type DeltaReader struct {
	From io.Reader
	end  int64 // of the previous range
}

// Next returns the next record. At the end of the input it returns ErrInterrupted.
func (d *DeltaReader) Next() (r DeltaRecord, _ error) {
	head, err := read(d.From, 17)
	if err != nil {
		return r, err
	}
	r = DeltaRecord{Kind: DeltaKind(head[0]), Offset: int64(be.Uint64(head[1:])), Length: int64(be.Uint64(head[9:]))}
	isRange := r.Offset%DeltaBlock == 0 && r.Length > 0 && r.Length <= DeltaPage-r.Offset%DeltaPage
	valid := false
	switch r.Kind {
	case DeltaData:
		valid = isRange && r.Length <= MaxChunk
	case DeltaZero:
		valid = isRange
	case DeltaProgress, DeltaEnd:
		valid = r.Length == 0
	}
	if !valid || r.Offset < d.end || r.Offset > 1<<62 {
		return r, invalidf("invalid record %q of %d bytes at offset %d", head[0], r.Length, r.Offset)
	}
	if d.end = r.End(); r.Kind == DeltaData {
		r.Data, err = read(d.From, r.Length)
	}
	return r, err
}

// Digest is the SHA-256 of a block. That of a block of zeros is the zero value instead.
type Digest [sha256.Size]byte

// DigestOf returns the digest of a block, which it pads with zeros to DeltaBlock bytes.
func DigestOf(block []byte) (d Digest) {
	if !isZero(block) {
		h := sha256.New()
		h.Write(block)
		h.Write(zeros[:DeltaBlock-len(block)])
		h.Sum(d[:0])
	}
	return d
}

// DigestsFunc describes a volume from an offset, which is a multiple of DeltaPage, up to a later one.
// It returns the digests of the first blocks. The other blocks up to end are zeros.
type DigestsFunc func(ctx context.Context, offset int64) (digests []byte, end int64, err error)

// WriteDelta writes the blocks of a disk whose digests differ from a volume's.
func WriteDelta(ctx context.Context, w io.Writer, s Source, fetch DigestsFunc) error {
	d := &deltaWriter{w: w, fetch: fetch, reported: time.Now()}
	var at int64       // the offset of partial
	var partial []byte // the start of a block
	err := Each(ctx, s, func(c Chunk) (err error) {
		if start := c.Offset &^ (DeltaBlock - 1); start > at {
			if len(partial) > 0 {
				err, at = d.block(ctx, at, append(partial, zeros[:DeltaBlock-len(partial)]...)), at+DeltaBlock
			}
			if err == nil {
				err = d.hole(ctx, at, start)
			}
			at, partial = start, nil
		}
		if c.Offset == at {
			partial = c.Data
		} else {
			partial = append(append(partial, zeros[:c.Offset-at-int64(len(partial))]...), c.Data...)
		}
		for ; err == nil && len(partial) >= DeltaBlock; at, partial = at+DeltaBlock, partial[DeltaBlock:] {
			err = d.block(ctx, at, partial[:DeltaBlock])
		}
		if partial = partial[:len(partial):len(partial)]; err == nil && time.Since(d.reported) >= time.Second {
			d.reported = time.Now() // the receiver must not take a long comparison for a dead sender
			err = d.add(DeltaRecord{Kind: DeltaProgress, Offset: at})
		}
		return err
	})
	if err == nil && len(partial) > 0 {
		err = d.block(ctx, at, partial)
	}
	if err != nil {
		return err
	}
	return d.add(DeltaRecord{Kind: DeltaEnd, Offset: s.Size()})
}

type deltaWriter struct {
	w        io.Writer
	fetch    DigestsFunc
	reported time.Time
	pending  DeltaRecord // the next range may extend it

	digests  []byte // of the volume, from from to to
	from, to int64
}

// stored returns the digest of the volume's block at an offset, and where the equal digests end.
func (d *deltaWriter) stored(ctx context.Context, at int64) (_ Digest, until int64, err error) {
	if at >= d.to {
		d.from = at - at%DeltaPage
		if d.digests, d.to, err = d.fetch(ctx, d.from); err != nil {
			return Digest{}, 0, err
		} else if d.to <= at || d.to%DeltaPage != 0 || len(d.digests)%sha256.Size != 0 {
			return Digest{}, 0, invalidf("invalid digests for offset %d", d.from)
		}
	}
	if i := (at - d.from) / DeltaBlock * sha256.Size; i < int64(len(d.digests)) {
		return Digest(d.digests[i:]), at + DeltaBlock, nil
	}
	return Digest{}, d.to, nil
}

func (d *deltaWriter) block(ctx context.Context, at int64, data []byte) error {
	was, _, err := d.stored(ctx, at)
	switch is := DigestOf(data); {
	case err != nil, is == was:
		return err
	case is == Digest{}:
		return d.add(DeltaRecord{DeltaZero, at, int64(len(data)), nil})
	}
	return d.add(DeltaRecord{DeltaData, at, int64(len(data)), data})
}

func (d *deltaWriter) hole(ctx context.Context, from, to int64) error {
	for from < to {
		was, until, err := d.stored(ctx, from)
		if err == nil && was != (Digest{}) {
			err = d.add(DeltaRecord{Kind: DeltaZero, Offset: from, Length: DeltaBlock})
		}
		if from = until; err != nil {
			return err
		}
	}
	return nil
}

// add joins adjacent ranges, and writes other records at once.
func (d *deltaWriter) add(r DeltaRecord) error {
	p := &d.pending
	adjacent := p.Kind == r.Kind && p.End() == r.Offset && r.Offset%DeltaPage != 0
	if adjacent && len(p.Data) < MaxChunk {
		p.Length, p.Data = p.Length+r.Length, append(p.Data, r.Data...)
		return nil
	}
	if p.Length > 0 {
		if err := WriteDeltaRecord(d.w, *p); err != nil {
			return err
		}
	}
	if r.Length == 0 {
		*p = DeltaRecord{Data: p.Data[:0]}
		return WriteDeltaRecord(d.w, r)
	}
	*p = DeltaRecord{r.Kind, r.Offset, r.Length, append(p.Data[:0], r.Data...)}
	return nil
}
