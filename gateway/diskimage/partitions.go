package diskimage

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

var le, be = binary.LittleEndian, binary.BigEndian

// partitions is what a partition table says about its disk. Zero means unknown.
type partitions struct {
	sectorSize int32
	end        int64 // the disk has at least so many bytes
}

// readPartitions reads the MBR and the GPT header (UEFI specification, chapter 5) in a disk's head.
func readPartitions(head []byte) (p partitions) {
	if len(head) < sector || le.Uint16(head[510:]) != 0xaa55 {
		return p
	}
	protective := false
	for entry := range slices.Chunk(head[446:510], 16) {
		kind, first, sectors := entry[4], int64(le.Uint32(entry[8:])), int64(le.Uint32(entry[12:]))
		switch {
		case entry[0]&0x7f != 0: // the boot code of a file system
			return partitions{}
		case kind == 0xee:
			protective = true
		case kind != 0 && first > 0 && sectors > 0:
			p.end = max(p.end, (first+sectors)*sector) // an MBR does not record its sector size
		}
	}
	if !protective {
		return p
	}
	switch small, large := gptEnd(head, sector), gptEnd(head, 4096); {
	case small > 0 && large > 0: // a hybrid that works with either size
		p.end = min(small, large)
	case small > 0:
		p = partitions{sector, small}
	case large > 0:
		p = partitions{4096, large}
	}
	return p
}

// gptEnd returns the end of the backup header, or 0 if sector 1 holds no valid GPT header.
func gptEnd(head []byte, sectorSize int) int64 {
	const minHeader = 92
	if len(head) < sectorSize+minHeader {
		return 0
	}
	h := head[sectorSize:]
	length, self, backup := le.Uint32(h[12:]), le.Uint64(h[24:]), le.Uint64(h[32:])
	if string(h[:8]) != "EFI PART" || length < minHeader || length > uint32(len(h)) || self != 1 || backup >= 1<<48 {
		return 0
	}
	if crc32.ChecksumIEEE(slices.Concat(h[:16], zeros[:4], h[20:length])) != le.Uint32(h[16:]) {
		return 0
	}
	return int64(backup+1) * int64(sectorSize)
}

// neededSize returns how long a disk must be for its partition table, or else for its file system.
func neededSize(head []byte) int64 {
	if end := readPartitions(head).end; end > 0 || len(head) < headBytes {
		return end
	}
	var blocks, blockSize uint64
	switch ext := head[1024:]; {
	case string(head[:4]) == "XFSB":
		blocks, blockSize = be.Uint64(head[8:]), uint64(be.Uint32(head[4:]))
	case string(head[3:11]) == "NTFS    ":
		blocks, blockSize = le.Uint64(head[40:]), uint64(le.Uint16(head[11:]))
	case le.Uint16(ext[56:]) == 0xef53 && le.Uint32(ext[24:]) <= 6: // only the low 32 bits of the count
		blocks, blockSize = uint64(le.Uint32(ext[4:])), 1024<<le.Uint32(ext[24:])
	}
	if blocks >= 1<<40 || blockSize > 1<<16 {
		return 0
	}
	return int64(blocks * blockSize)
}

// SectorSize returns the sector size that a disk's GPT was written for, or 0 if any size fits. It
// reads the start of s, so the caller continues with the Source that it returns.
func SectorSize(ctx context.Context, s Source) (int32, Source, error) {
	label, again, err := ReadLabel(ctx, s)
	return label.SectorSize, again, err
}

// Label is what a disk's partition table says about it. A zero field is unknown.
type Label struct {
	SectorSize int32
	ID         string // the GPT's disk GUID or the MBR's signature, as blkid prints it
}

// ReadLabel is SectorSize for the whole Label.
func ReadLabel(ctx context.Context, s Source) (Label, Source, error) {
	head, again := make([]byte, headBytes), &replay{Source: s}
	for off := int64(0); off < min(s.Size(), headBytes); {
		c, err := next(ctx, s, off)
		if err != nil {
			return Label{}, nil, err
		}
		copy(head[min(c.Offset, headBytes):], c.Data)
		again.chunks, off = append(again.chunks, c), c.End()
	}
	p := readPartitions(head)
	label := Label{SectorSize: p.sectorSize}
	if signature := le.Uint32(head[440:]); p.sectorSize > 0 {
		g := head[p.sectorSize+56:]
		label.ID = fmt.Sprintf("%08x-%04x-%04x-%x-%x", le.Uint32(g), le.Uint16(g[4:]), le.Uint16(g[6:]), g[8:10], g[10:16])
	} else if p.end > 0 && signature != 0 {
		label.ID = fmt.Sprintf("%08x", signature)
	}
	return label, again, nil
}

// replay returns the chunks that were already read from a Source, and then the rest.
type replay struct {
	Source
	chunks []Chunk
}

func (r *replay) Next(ctx context.Context, off int64) (c Chunk, err error) {
	if len(r.chunks) == 0 {
		return r.Source.Next(ctx, off)
	}
	c, r.chunks = r.chunks[0], r.chunks[1:]
	return c, nil
}
